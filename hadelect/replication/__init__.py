"""The replication daemon, which keeps a current copy of the scheduler's state on every head node.

hadelect/core/replication (the policy) decides which version is taken, fetched and installed. This
package carries the decisions out. Each folder imports only the folders that are listed below it.

    daemon/     `driver` feeds events to the policy and carries out its effects. `local_had` and
                `state_service` take the requests of HAD and of operators.
    network/    `peers` connects to the other replication daemons, and `transfer` copies versions.
    store/      `version_store` turns files into versions and back. `snapshot` and `incoming` make
                a version, `switch` makes one live, and `saver` saves what is replaced.
    watching/   `file_watcher` tells the policy of writes, and when a snapshot is due.
    files/      These modules access files and their blocks safely, and have the catalog of
                versions.

The package uses these words:

    root          one file or directory that STATE_FILE lists
    live files    the roots at their own paths, where the scheduler uses them
    second copy   the hidden copy beside each root, in which the next version is built
    side          0 or 1: one side is live, the other is the second copy, and a switch swaps them
    version       a content of all roots on which the scheduler can start, numbered TERM.SEQUENCE
    lineage       a version with its ancestry, which tells whether it contains another version
    held version  the last version that was installed in the live files, or taken of them
    scan          a comparison of the live files with the held version
    signature     the result of stat(), which shows a change without reading the file
    journal       a file to which the scheduler only appends, so that only its end must be read
    doubtful      said of an entry of the second copy that must be hashed before it is trusted
    advert        the status message that a daemon sends to the other daemons
    Word          the authenticated envelope of each message on a stream between daemons (proto/)
"""
