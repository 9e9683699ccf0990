"""The tools in docs/consul/compatibility.md, judged by where they send traffic, or what they scrape or register.

A tool runs as the real program if Debian, conda-forge or PyPI has it. Otherwise a model stands in for it.
"""
