"""What the replication daemon may assume about the way in which a scheduler writes its files."""

from hadelect.core.frozen import frozen_struct


@frozen_struct
class Habits:
    """All names are without their directory. A program without a module has no known habits."""

    # Files that the scheduler keeps open and only appends to, or replaces by a rename.
    append_only: tuple[str, ...] = ()
    # Directories with the files of single jobs. The scheduler completes a job's files before any
    # other file mentions the job, and never changes them. It ignores the files of a job that no
    # other file mentions.
    job_directories: tuple[str, ...] = ()
    # Files such as job_state.new, which hold the next content of the file without the last suffix.
    # Nothing reads a draft while that file exists.
    drafts: tuple[str, ...] = ()


NO_HABITS = Habits()
