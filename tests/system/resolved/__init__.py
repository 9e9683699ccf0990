"""Shoal with systemd-resolved: forwarding on several Debians, and the packaged proxies with and without it."""
