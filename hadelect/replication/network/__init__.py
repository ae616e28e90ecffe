"""Connects to the other replication daemons, and transfers versions between them."""
