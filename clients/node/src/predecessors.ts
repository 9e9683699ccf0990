// Finds out whether the holders of an instance were killed, before this process registers it.
import { AgentTimeoutError, NoAgentError } from "./errors.ts";
import { isRegistered } from "./shutdown.ts";
import { type AgentTransport, parse } from "./transport.ts";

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

/** Such holders would keep the instance in lookups during this process's drain. */
export async function hasOnlyKilledHolders(agent: AgentTransport, id: string, signal: AbortSignal | undefined): Promise<boolean> {
  try {
    const listed = await agent.send({ path: "/v1/shoal/holders", signal });
    const held = parse(listed.body, (all: HeldInstance[]) => all.find(({ ID }) => ID === id));
    const live = held?.Holders.filter(({ Live }) => Live) ?? [];
    return live.length > 0 && !live.some(({ PID }) => isRunning(PID, id));
  } catch (error) {
    if (error instanceof NoAgentError || error instanceof AgentTimeoutError) throw error;
    return false;
  }
}
