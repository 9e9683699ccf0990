"""Compares commands under `shoal run` with the bare commands, under a stand-in for systemd."""
