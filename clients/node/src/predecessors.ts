// Finds out who keeps an instance alive before this process registers it.
import { AccessDeniedError, AgentTimeoutError, NoAgentError } from "./errors.ts";
import { isRegistered } from "./shutdown.ts";
import { type AgentTransport, parse } from "./transport.ts";

/**
 * `plain`: perhaps a process that is no holder, and would dismiss all holders when it deregisters. `killed`: only holders whose processes are
 * gone, and that would keep the instance in lookups during this process's drain.
 */
export type Predecessor = "plain" | "killed" | "other";

/** The API's `Holding`. */
interface HeldInstance {
  ID: string;
  Holders: { PID: number; Live: boolean }[];
}

function isRunning(pid: number, id: string): boolean {
  // A restarted container reuses its process IDs.
  if (pid === process.pid) return isRegistered(id);
  try {
    return pid <= 0 || process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== "ESRCH";
  }
}

export async function predecessorOf(agent: AgentTransport, id: string, signal: AbortSignal | undefined): Promise<Predecessor> {
  try {
    // The instance's own health would not tell, because an operator may have drained it for the deployment.
    const filter = encodeURIComponent(`ServiceID == ${JSON.stringify(id)} and Type == "ttl" and Status == "passing"`);
    const checks = await agent.send({ path: `/v1/agent/checks?filter=${filter}`, signal });
    if (!parse(checks.body, (byId: object) => Object.keys(byId).length)) return "other";
    const listed = await agent.send({ path: "/v1/shoal/holders", signal });
    const held = parse(listed.body, (all: HeldInstance[]) => all.find(({ ID }) => ID === id));
    if (!held) return "plain";
    return held.Holders.some(({ PID, Live }) => Live && isRunning(PID, id)) ? "other" : "killed";
  } catch (error) {
    if (error instanceof NoAgentError || error instanceof AgentTimeoutError) throw error;
    // A caller may have the right to register without the right to read.
    return error instanceof AccessDeniedError ? "plain" : "other";
  }
}
