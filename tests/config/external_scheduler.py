"""Settings for a scheduler that another manager runs."""

COMMANDS = [
    "NEGOTIATOR=",  # Removes the program that `valid_conf` names.
    "NEGOTIATOR_START=/bin/true a b",
    "NEGOTIATOR_STOP=/bin/true",
    "NEGOTIATOR_STATUS=/bin/false",
]
KILL = "NEGOTIATOR_KILL=/bin/true"
MAJORITY = "HAD_ARBITRATION=majority"
