"""This package puts one replication daemon together. It connects the policy with the store, the
network, HAD and the operator's commands.
"""
