"""This package puts one replication daemon together. It connects the code that decides
(core/replication) with the store, the network, HAD and the operator's commands.
"""
