// The connection and the tables.

import { char, datetime, int, json, mysqlTable, varbinary, varchar } from "drizzle-orm/mysql-core";
import { drizzle } from "drizzle-orm/mysql2";
import { createPool } from "mysql2/promise";

export const pool = createPool(process.env.DATABASE_URL ?? "mysql://shop:playground@127.0.0.1:13306/shop");
export const db = drizzle(pool, { casing: "snake_case" });

export type Transaction = Parameters<Parameters<typeof db.transaction>[0]>[0];

export const orders = mysqlTable("orders", {
  id: char({ length: 36 }).primaryKey(),
  total: int().notNull(),
});

/** The columns that an application writes. The others keep their defaults. */
export const outboxEvents = mysqlTable("outbox_events", {
  aggregateType: varchar({ length: 64 }).notNull(),
  aggregateId: varchar({ length: 255 }).notNull(),
  eventType: varchar({ length: 100 }).notNull(),
  payload: json().notNull(),
  headers: json().$type<Record<string, string>>(),
  idempotencyKey: varchar({ length: 128 }).notNull(),
});

export const invoices = mysqlTable("invoices", {
  orderId: varchar({ length: 255 }).notNull(),
  total: int().notNull(),
});

export const inboxEvents = mysqlTable("inbox_events", {
  consumer: varbinary({ length: 128 }).notNull(),
  source: varbinary({ length: 255 }).notNull(),
  eventId: varbinary({ length: 255 }).notNull(),
  processedAt: datetime({ fsp: 6 }).notNull(),
});
