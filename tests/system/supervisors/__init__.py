"""`shoal run` between real supervisors and real forking servers, with the recipes in docs/integrations/deploying.md."""
