"""A package upgrade replaces the command before the agent restarts."""

from system.harness import Agent


def test_new_command_warns_once_with_an_agent_of_either_version(sandbox, old):
    sandbox.run("ip", "address", "add", "10.9.0.1/32", "dev", "lo")
    agent = Agent(sandbox, "--node=one", "--bind=10.9.0.1", "--allow-plaintext", "--dns=127.0.0.1:8600", name="one")
    for program in (old, "shoal"):
        agent.start(program)
        for command, rest in (("register", []), ("heartbeat", ["--", "true"])):
            done = sandbox.attempt("shoal", command, f"{command}+web", "--address=127.0.0.1", "--port=80", *rest)

            assert [done.stderr.count(text) for text in ("a loopback address", "DNS cannot ask")] == [1, 1], done
        agent.kill()
