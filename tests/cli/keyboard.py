"""A standard input that a command takes for a terminal."""

import io


class Keyboard(io.BytesIO):
    def isatty(self) -> bool:
        return True
