"""Runs work that may block in a thread, so that the event loop does not wait for it."""

import asyncio
import contextlib
import threading
from collections.abc import Callable


class NoThreadError(OSError):
    """A thread could not be started, because there are too many processes."""


async def in_a_thread(work: Callable[[], None]) -> None:
    """Run `work` in a thread and wait for it. If no thread can be started, call it directly."""
    try:
        await asyncio.to_thread(work)
    except RuntimeError:
        work()


def in_a_daemon_thread[T](name: str, work: Callable[[], T]) -> asyncio.Future[T]:
    """Run `work` in a daemon thread, and return a future for its result or its exception.

    The future gets NoThreadError if no thread can be started. The exit of this process does not
    wait for the thread, because the thread may hang on a disk.
    """
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def answer(settle: Callable[[], None]) -> None:
        if not future.done():
            settle()

    def run() -> None:
        try:
            found = work()
        except Exception as error:  # noqa: BLE001 - It is raised where the future is awaited.
            failed = error
            settle = lambda: future.set_exception(failed)  # noqa: E731
        else:
            settle = lambda: future.set_result(found)  # noqa: E731
        with contextlib.suppress(RuntimeError):  # The loop is closed: nobody waits for the answer.
            loop.call_soon_threadsafe(answer, settle)

    try:
        threading.Thread(target=run, name=name, daemon=True).start()
    except RuntimeError as error:
        future.set_exception(NoThreadError(f"{error}: there are too many processes"))
    return future
