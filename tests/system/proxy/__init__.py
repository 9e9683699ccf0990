"""`shoal proxy`, run by an ordinary user, while hosts and links fail. Loopback cases are in `tests/commands/proxy`."""
