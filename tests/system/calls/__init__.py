"""`call` in all four clients, with real libraries against servers that count executions."""
