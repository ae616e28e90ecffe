"""The replication daemon: keeps a complete, current copy of the scheduler's state on every member.

hadelect/core/replication decides which version is taken, fetched and installed. This package
carries the decisions out.

    __main__, daemon            the process; one daemon, put together from its parts
    driver                      feeds events to the policy and carries out its effects
    file_watcher                tells the policy of writes, and when a snapshot is due
    local_had, state_service    requests of HAD and of operators
    peers, transfer, wire       the other replication daemons
    json_files, metrics         notes for the next run; Prometheus
    version_store, store_parts  turns files into versions and back, with the help of:
      snapshot, incoming        make a version from the live files, or from a peer
      last_writes               what is read after a scheduler's end
      switch                    makes a version live
      read_only_store           serves versions to peers
      saver, saved_copies       save what is replaced; the copies as plain files
      damage, provenance_file   signs of an accident; who wrote the live files, and where
      shadow, blocks, catalog   keep versions: the second copy, older blocks, the index
      manifest                  entries and their digests
      watches, late_writes      which paths were written; whether that was during a switch
      unseen_writes, open_files the writes that inotify does not report
      file_tree, inotify, disk  stat(), events, the system calls that write and their errors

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
    doubtful    an entry of the shadow that must be hashed before it is trusted
    advert      a daemon's status message to its peers
    Word        the sealed envelope of each message on a stream between daemons (proto/)
"""
