// Searches the records of a topic, page by page, and follows new ones.
//
// What a user wants is {order, partition, offset, since, contains, filter}. The list of messages is always one
// uninterrupted part of each partition: it is cut at its ends, and never in the middle.

import { ask, at as path, pause, READ_SECONDS, RETRY_MS } from "./api.mjs";

export const MAX_PARTITIONS = 100; // that one search covers
const PAGE = 50;
const MAX_ROWS = 1000;
const LIVE_PAGE = 500;

const STRING = String.raw`"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'`;
const LOCAL_TIME = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?))?$/;
const BEFORE_TIME = /(^|[\s(!&|])timestamp\s*[=!<>]+\s*$/;
const AFTER_TIME = /^\s*[=!<>]+\s*timestamp\b/;

/** Converts the times that a filter compares with `timestamp` from the browser's zone, in which the list shows them, to UTC. */
export function withUtcTimes(filter) {
  return filter.replace(new RegExp(STRING, "g"), (string, at) => {
    const [, day, clock = "00:00"] = LOCAL_TIME.exec(string.slice(1, -1)) ?? [];
    const isTime = day && (BEFORE_TIME.test(filter.slice(0, at)) || AFTER_TIME.test(filter.slice(at + string.length)));
    const moment = new Date(`${day}T${clock}`);
    return isTime && moment.getDate() === Number(day.slice(-2)) ? `"${moment.toISOString()}"` : string;
  });
}

/** Returns the first requests of the searches that together cover the wanted partitions. */
export function searchesOf({ partition, offset, filter, ...rest }, partitionCount) {
  const all = partition === undefined ? Array.from({ length: partitionCount }, (_, index) => index) : [partition];
  const searches = [];
  for (let first = 0; first < all.length; first += MAX_PARTITIONS) {
    const partitions = all.slice(first, first + MAX_PARTITIONS);
    const start = offset === undefined ? { partitions } : { positions: partitions.map((index) => ({ partition: index, offset })) };
    searches.push({ ...rest, ...start, filter: filter && withUtcTimes(filter) });
  }
  return searches;
}

export const continued = (body, positions) => ({ ...body, positions, partitions: undefined });

export const search = (topic, body, signal) => ask("POST", path`/v1/topics/${topic}/search`, body, signal, READ_SECONDS);

/** The messages that one search has found so far. It calls `changed` after each change of its public fields. */
export class MessageList {
  rows = [];
  scanned = 0;
  left = 0;
  isBusy = true;
  isFinished = false;
  error = null;
  liveError = null;
  unavailable = [];
  unread = [];
  heldBack = [];
  dropped = 0; // first rows that made room for later pages
  behind = 0; // new messages that are not searched yet
  hasJumped = false;
  #control = new AbortController();
  #isStopped = false;
  #following = null;
  #positions = null; // from which the next page continues
  #ends = null; // from which new messages are read
  #withoutEnd = []; // partitions whose leaders did not respond to the first search

  constructor(topic, first, changed) {
    Object.assign(this, { topic, first, changed });
  }

  close() {
    this.#control.abort();
  }

  stop = () => {
    this.#isStopped = true;
  };

  /** Searches until a page is full, nothing is left, or `stop` is called. */
  more = async () => {
    this.#isStopped = false;
    this.#update({ isBusy: true, error: null });
    await this.#following;
    for (let found = 0, isOver = false; found < PAGE && !isOver && !this.#isStopped; ) {
      try {
        const answer = await this.#search(this.#positions ? continued(this.first, this.#positions) : this.first, PAGE);
        this.#append(answer);
        found += answer.records.length;
        isOver = answer.finished || (answer.unavailable.length > 0 && !answer.left);
      } catch (error) {
        if (this.#control.signal.aborted) return;
        this.#update({ error });
        if (!error.isTransient) break;
        await pause(RETRY_MS);
      }
    }
    this.#update({ isBusy: false });
  };

  /** Adds the messages that have arrived since the last call. Concurrent calls share one request. */
  follow = () => {
    this.#following ??= this.#readNew()
      .then(() => null, (error) => error)
      .then((liveError) => {
        this.#following = null;
        this.#update({ liveError });
      });
    return this.#following;
  };

  async #readNew() {
    if (!this.#ends) return;
    if (this.dropped || (await this.#hasReturned())) return this.#restart();
    if (!this.#ends.length) return;

    const answer = await this.#search({ ...continued(this.first, this.#ends), order: "oldest" }, LIVE_PAGE);
    const isFiltered = this.first.filter || this.first.contains;
    if (answer.left > LIVE_PAGE && !isFiltered) {
      this.hasJumped = true;
      return this.#restart();
    }
    this.#ends = answer.positions;
    this.rows = [...answer.records.toReversed(), ...this.rows];
    this.behind = answer.left;
    this.#noteGaps(answer, [...this.#withoutEnd, ...answer.unavailable]);
    if (!this.isBusy) this.#cutOldest();
  }

  async #hasReturned() {
    if (!this.#withoutEnd.length) return false;
    const { unavailable } = await this.#search({ order: "newest", partitions: this.#withoutEnd }, 1);
    return unavailable.length < this.#withoutEnd.length;
  }

  /** Replaces the list by the newest messages. */
  async #restart() {
    if (this.isBusy) return;
    const answer = await this.#search(this.first, PAGE);
    Object.assign(this, { rows: [], unread: [], scanned: 0, dropped: 0, behind: 0 });
    this.#ends = null;
    this.#append(answer);
  }

  #append(answer) {
    if (!this.#ends) [this.#ends, this.#withoutEnd] = [answer.ends, answer.unavailable];
    this.#positions = answer.positions;
    const rows = [...this.rows, ...answer.records];
    this.dropped += Math.max(rows.length - MAX_ROWS, 0);
    this.#noteGaps(answer, answer.unavailable);
    this.#update({ rows: rows.slice(-MAX_ROWS), scanned: this.scanned + answer.scanned, left: answer.left, isFinished: answer.finished, error: null });
  }

  /** Drops the rows that do not fit, and lets the next page begin with them. */
  #cutOldest() {
    const cut = this.rows.splice(MAX_ROWS);
    if (!cut.length) return;
    const ends = new Map(cut.toReversed().map(({ partition, offset }) => [partition, offset + 1]));
    this.#positions = this.#positions.map(({ partition, offset }) => ({ partition, offset: ends.get(partition) ?? offset }));
    this.isFinished = false;
  }

  #noteGaps(answer, unavailable) {
    this.unread = [...this.unread, ...answer.left_out].slice(0, MAX_ROWS);
    this.heldBack = answer.held_back;
    this.unavailable = unavailable;
  }

  #search(body, limit) {
    return search(this.topic, { ...body, limit }, this.#control.signal);
  }

  #update(fields) {
    Object.assign(this, fields);
    if (!this.#control.signal.aborted) this.changed();
  }
}
