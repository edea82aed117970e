// BullMQ with so many delayed and completed jobs that no shard could lend their IDs.

import Redis from "ioredis";

import { connection } from "./store.mjs";

const db = new Redis(connection);
for (let batch = 0; batch < 100; batch++) {
  const ids = [...Array(1000).keys()].map((n) => `${batch}-${n}`.padEnd(180, "x"));
  for (const state of ["delayed", "completed"]) {
    await db.zadd(`{bull}:sums:${state}`, ...ids.flatMap((id) => [2 ** 54, id]));
  }
}
await db.quit();
await import("./bullmq_jobs.mjs");
