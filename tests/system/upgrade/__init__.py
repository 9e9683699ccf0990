"""Compatibility with the newest release, and the procedures that change the settings of a running cluster."""
