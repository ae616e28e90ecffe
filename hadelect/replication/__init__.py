"""The replication daemon: keeps a complete, current copy of the scheduler's state on every member.

hadelect/core/replication decides which version is taken, fetched and installed. This package
carries the decisions out. Each folder imports only those below it.

    daemon/     One daemon. `driver` feeds events to the policy and carries out its effects.
                `local_had` and `state_service` take the requests of HAD and of operators.
    network/    The other replication daemons: `peers` connects, and `transfer` copies versions.
    store/      `version_store` turns files into versions and back. `snapshot` and `incoming` make
                a version, `switch` makes one live, and `saver` saves what is replaced.
    watching/   `file_watcher` tells the policy of writes, and when a snapshot is due.
    files/      Safe access to files, their entries and blocks, and the catalog of versions.

Terms:

    root        one file or directory named in STATE_FILE
    live files  the roots at their own paths, where the scheduler uses them
    shadow      the second copy beside each root, in which the next version is built
    side        0 or 1: one is live, the other is the shadow, and a switch swaps them
    version     all roots at one instant, named TERM.SEQUENCE
    line        a version with its ancestry, which tells whether it contains another one
    held        the last version that was installed in the live files, or taken of them
    look        a comparison of the live files with the held version
    signature   the result of stat(), to notice a change without reading the file
    journal     a file to which the scheduler only appends, so that its end is enough to read
    doubtful    an entry of the shadow that must be hashed before it is trusted
    advert      a daemon's status message to its peers
    Word        the sealed envelope of each message on a stream between daemons (proto/)
"""
