"""Makes `python -m hadelect` the same as the command `hadelect`."""

from hadelect.cli.main import main

if __name__ == "__main__":
    main()
