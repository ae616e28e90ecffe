"""Decides what all members agree on: who is a member, and who may lead."""
