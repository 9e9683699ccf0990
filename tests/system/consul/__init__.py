"""Shoal alongside a real Consul, and compared with one."""
