// An address is the string `HOST:PORT`, which fits into a URL as it is.
import { invalid } from "./arguments.ts";

/** The parts of an address, with the names that `net.connect` and most database clients use. */
export interface HostAndPort {
  /** An IP address without brackets, or a host name. */
  host: string;
  port: number;
}

const DEFAULT_PORTS: Record<string, string> = { http: "80", https: "443" };

/** Splits `HOST:PORT`, or a URL. */
export function splitAddress(address: string): HostAndPort {
  const [, scheme = "", rest] = /^(?:([\w+.-]+):\/\/)?(.*)$/s.exec(address) ?? [];
  // A URL of a well-known scheme would hide a port that is the scheme's default.
  const url = URL.parse(`tcp://${rest}`);
  const port = url?.port || DEFAULT_PORTS[scheme.toLowerCase()];
  if (!url?.hostname || !port) throw invalid("the address", address, "one such as 10.0.0.7:8080 or http://10.0.0.7:8080");
  return { host: url.hostname.replace(/^\[(.*)]$/, "$1"), port: Number(port) };
}

/** @internal */
export function joinAddress(host: string, port: number): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}
