"""The connection and the tables."""

import os
from datetime import datetime

from sqlalchemy import JSON, create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

DATABASE_URL = os.environ.get("DATABASE_URL", "mysql+pymysql://shop:playground@127.0.0.1:13306/shop")

engine = create_engine(DATABASE_URL, pool_pre_ping=True)


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"

    id: Mapped[str] = mapped_column(primary_key=True)
    total: Mapped[int]


class OutboxEvent(Base):
    """The columns that an application writes. The others keep their defaults."""

    __tablename__ = "outbox_events"

    id: Mapped[int] = mapped_column(primary_key=True)
    aggregate_type: Mapped[str]
    aggregate_id: Mapped[str]
    event_type: Mapped[str]
    payload: Mapped[dict[str, object]] = mapped_column(JSON)
    headers: Mapped[dict[str, str]] = mapped_column(JSON)
    idempotency_key: Mapped[str]


class Invoice(Base):
    __tablename__ = "invoices"

    id: Mapped[int] = mapped_column(primary_key=True)
    order_id: Mapped[str]
    total: Mapped[int]


class InboxEvent(Base):
    __tablename__ = "inbox_events"

    consumer: Mapped[bytes] = mapped_column(primary_key=True)
    source: Mapped[bytes] = mapped_column(primary_key=True)
    event_id: Mapped[bytes] = mapped_column(primary_key=True)
    processed_at: Mapped[datetime]
