"""Places one order for each total on the command line."""

import re
import sys
from uuid import uuid7

from sqlalchemy import Engine
from sqlalchemy.orm import Session

from database import Order, OutboxEvent, engine

CREDIT_LIMIT = 1000


class DeclinedError(Exception):
    """The order exceeds the credit limit."""


def place_order(db: Engine, total: int) -> str:
    """Commit an order and its event, or neither, and return the order's id."""
    # A UUIDv7 grows with time, which keeps inserts into the indexes cheap.
    order_id = str(uuid7())
    event = OutboxEvent(
        aggregate_type="order",
        aggregate_id=order_id,
        event_type="OrderPlaced",
        payload={"total": total},
        headers={"source": "shop"},
        idempotency_key=f"order-{order_id}-placed",
    )
    with Session(db) as session, session.begin():
        session.add(Order(id=order_id, total=total))
        session.add(event)
        session.flush()
        # This check comes last to show that a rollback takes the event with it.
        if total > CREDIT_LIMIT:
            raise DeclinedError(f"{total} exceeds the credit limit")
    return order_id


def main() -> None:
    totals = sys.argv[1:]
    if not totals or not all(re.fullmatch("[0-9]{1,9}", total) for total in totals):
        sys.exit("usage: writer.py TOTAL... (whole cents, at most 9 digits)")
    for total in totals:
        try:
            print("placed order", place_order(engine, int(total)))
        except DeclinedError as error:
            print("rolled back:", error)


if __name__ == "__main__":
    main()
