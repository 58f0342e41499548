"""Checks the records that the writer's rows become. It needs MySQL and outbox-relay, but no Kafka."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import TypedDict
from uuid import uuid4

import pytest
from sqlalchemy import Engine, create_engine, text

from database import engine
from writer import CREDIT_LIMIT, DeclinedError, place_order


class Record(TypedDict):
    topic: str
    key: str
    headers: list[list[str]]
    value: str


@pytest.fixture
def db() -> Iterator[Engine]:
    """Provide an empty database for one test. In your project, run your migrations here."""
    name = f"shop_test_{uuid4().hex}"
    test_engine = create_engine(engine.url.set(database=name))
    with engine.connect() as connection:
        connection.execute(text(f"CREATE DATABASE {name}"))
        try:
            for table in ("orders", "outbox_events"):
                connection.execute(text(f"CREATE TABLE {name}.{table} LIKE {table}"))
            yield test_engine
        finally:
            test_engine.dispose()
            connection.execute(text(f"DROP DATABASE {name}"))


def records(db: Engine) -> list[Record]:
    """Return what the relay would publish for the rows that are committed."""
    variables = {
        "MYSQL_URL": db.url.set(drivername="mysql").render_as_string(hide_password=False),
        "MYSQL_DATABASE": str(db.url.database),
    }
    output = subprocess.check_output(
        ["outbox-relay", "run", "--dry-run", "--until-caught-up", "--timeout", "2m"],
        cwd=Path(__file__).parent,
        env=os.environ | variables,
    )
    return [json.loads(line) for line in output.splitlines()]


def test_an_order_becomes_one_record(db: Engine) -> None:
    order_id = place_order(db, 99)

    [record] = records(db)
    assert record["topic"] == "outbox.event.order"
    assert record["key"] == order_id
    assert json.loads(record["value"]) == {"total": 99}
    assert ["event_type", "OrderPlaced"] in record["headers"]
    assert ["idempotency_key", f"order-{order_id}-placed"] in record["headers"]
    assert ["source", "shop"] in record["headers"]


def test_a_declined_order_becomes_no_record(db: Engine) -> None:
    with pytest.raises(DeclinedError):
        place_order(db, CREDIT_LIMIT + 1)

    assert records(db) == []
