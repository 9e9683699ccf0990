"""`shoal proxy --names`: its addresses, its network and its privileges. Also reloads and reports of both kinds."""
