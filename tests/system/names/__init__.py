"""`shoal proxy --names`: its addresses, its network and its privileges. Also reloads, with `--names` and `--listen`."""
