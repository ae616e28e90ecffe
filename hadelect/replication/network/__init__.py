"""Connections with the other replication daemons, and the transfer of versions between them."""
