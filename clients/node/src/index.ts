/// <reference types="node" preserve="true" />
// Registers an application with its host's Shoal agent, and finds and calls services on any host.
import { Client } from "./client.ts";

export { type HostAndPort, splitAddress } from "./address.ts";
export type { Balancer, CallOptions } from "./balancer.ts";
export type { Change, Check, Instance } from "./catalog.ts";
export { type AbortOptions, Client, type ClientOptions, type LookupOptions } from "./client.ts";
export type { CheckDefinition, RegisterOptions } from "./definition.ts";
export {
  AccessDeniedError,
  AgentTimeoutError,
  InvalidArgumentError,
  NoAgentError,
  NoHealthyInstanceError,
  ShoalError,
  TryAnotherError,
  UnknownServiceError,
} from "./errors.ts";
export type { Registration } from "./registration.ts";

const client = new Client();

/** Registers an instance until it is closed, or until SIGTERM, SIGINT or the end of the process. See {@link Client.register}. */
export const register: Client["register"] = client.register.bind(client);
/** Registers a service whose heartbeats you send yourself. See {@link Client.registerService}. */
export const registerService: Client["registerService"] = client.registerService.bind(client);
/** Reports that a service from `registerService` is alive. */
export const sendHeartbeat: Client["sendHeartbeat"] = client.sendHeartbeat.bind(client);
/** Deregisters a service of this host, by its name in `registerService` or by its ID. */
export const deregisterService: Client["deregisterService"] = client.deregisterService.bind(client);
/** Resolves with the addresses of the best healthy instances, the nearest first. */
export const resolve: Client["resolve"] = client.resolve.bind(client);
/** Resolves with the address of one healthy instance, at random by weight. */
export const choose: Client["choose"] = client.choose.bind(client);
/** Resolves with all instances, healthy or not. */
export const instances: Client["instances"] = client.instances.bind(client);
/** Resolves with a list of instances that follows all changes. See {@link Client.follow}. */
export const follow: Client["follow"] = client.follow.bind(client);
/** Yields the instances of a service at once, and again after each change. See {@link Client.watch}. */
export const watch: Client["watch"] = client.watch.bind(client);
