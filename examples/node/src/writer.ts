// Places one order for each total on the command line.

import { randomUUIDv7 } from "node:crypto";
import { db, orders, outboxEvents, pool } from "./database.ts";

const creditLimit = 1000;

class DeclinedError extends Error {}

/** Commits an order and its event, or neither, and returns the order's id. */
async function placeOrder(total: number): Promise<string> {
  // A UUIDv7 grows with time, which keeps inserts into the indexes cheap.
  const id = randomUUIDv7();
  await db.transaction(async (tx) => {
    await tx.insert(orders).values({ id, total });
    await tx.insert(outboxEvents).values({
      aggregateType: "order",
      aggregateId: id,
      eventType: "OrderPlaced",
      payload: { total },
      headers: { source: "shop" },
      idempotencyKey: `order-${id}-placed`,
    });
    // This check comes last to show that a rollback takes the event with it.
    if (total > creditLimit) {
      throw new DeclinedError(`${String(total)} exceeds the credit limit`);
    }
  });
  return id;
}

const totals = process.argv.slice(2);
if (totals.length === 0 || !totals.every((total) => /^\d{1,9}$/.test(total))) {
  console.error("usage: npm run writer TOTAL... (whole cents, at most 9 digits)");
  process.exit(1);
}
for (const total of totals) {
  try {
    console.log("placed order", await placeOrder(Number(total)));
  } catch (error) {
    if (!(error instanceof DeclinedError)) {
      throw error;
    }
    console.log("rolled back:", error.message);
  }
}
await pool.end();
