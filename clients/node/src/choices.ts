// Prepares a list of instances once, so that choosing one costs the same however long the list is.
import type { Instance } from "./catalog.ts";
import { NoHealthyInstanceError, type ShoalError, UnknownServiceError } from "./errors.ts";

/** Returns how unwilling the caller is to use an address. 0 is the best. */
export type Doubt = (address: string) => number;

/** Instances with the same rank. There is at least one. */
class RankGroup {
  readonly instances: readonly Instance[];
  /** For each instance, the sum of the weights up to its own. */
  readonly #sums: number[];

  constructor(instances: readonly Instance[]) {
    // If no instance has a share of traffic, all have the same one, because callers need some instance.
    const isWeighted = instances.some(({ weight }) => weight > 0);
    let sum = 0;
    this.instances = instances;
    this.#sums = instances.map(({ weight }) => {
      sum += isWeighted ? weight : 1;
      return sum;
    });
  }

  /** The addresses that have a share of the traffic. */
  get addresses(): string[] {
    return this.instances.filter((_, at) => this.#sums[at] !== (this.#sums[at - 1] ?? 0)).map(({ address }) => address);
  }

  #draw(): string {
    const sums = this.#sums;
    let low = 0;
    let high = sums.length - 1;
    const point = Math.random() * (sums[high] as number);
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((sums[middle] as number) > point) high = middle;
      else low = middle + 1;
    }
    return (this.instances[low] as Instance).address;
  }

  leastDoubted(doubt: Doubt): string {
    const drawn = this.#draw();
    if (!doubt(drawn)) return drawn;
    // Drawing again among the best after a miss gives each of them its exact share.
    const doubts = this.instances.map(({ address }) => doubt(address));
    const least = doubts.reduce((one, other) => Math.min(one, other));
    return new RankGroup(this.instances.filter((_, at) => doubts[at] === least)).#draw();
  }
}

/** One version of the instances of a service. */
export class Choices {
  readonly instances: readonly Instance[];
  readonly #groups: RankGroup[];

  constructor(instances: readonly Instance[]) {
    const byRank: Instance[][] = [];
    for (const instance of instances) {
      if (!instance.isUsable) continue;
      const group = byRank[instance.rank];
      if (group) group.push(instance);
      else byRank[instance.rank] = [instance];
    }
    this.instances = instances;
    this.#groups = byRank.filter(Boolean).map((group) => new RankGroup(group));
  }

  /** The addresses that get the traffic while none is avoided. */
  get addresses(): string[] {
    return this.#groups[0]?.addresses ?? [];
  }

  /** Chooses by weight among the usable instances with the least doubt, and then with the best rank. */
  pick(doubt: Doubt, usesStandby: boolean): string | undefined {
    let best: string | undefined;
    let least = Infinity;
    for (const group of this.#groups) {
      if (!usesStandby && group.instances[0]?.isStandby) continue;
      const address = group.leastDoubted(doubt);
      const own = doubt(address);
      if (own === 0) return address;
      if (own < least) [best, least] = [address, own];
    }
    return best;
  }

  /** Explains why there is nothing to pick. */
  lack(name: string, tag: string | undefined): ShoalError {
    const service = tag === undefined ? name : `${name} with the tag ${tag}`;
    if (!this.instances.length) return new UnknownServiceError(`no instance of ${service} is registered`);
    return new NoHealthyInstanceError(`no instance of ${service} is usable: \`shoal services ${name}\` says why`);
  }
}
