"""The recipe of docs/operations/segments.md: a hub and two spokes of four hosts each, behind the page's firewall."""
