package shop

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
)

func (s *service) setUpInventory() {
	s.participate(stockStep, reserveStock, releaseStock)
	if !s.Release.NoPacking {
		s.participate(packingStep, packParcel, unpackParcel)
	}
	s.react(reaction{on: "OrderCreated", act: reserveStock, done: "StockReserved", refused: "StockUnavailable"})
	s.react(reaction{on: "PaymentDeclined", act: releaseStock, done: "StockReleased"})
	s.react(reaction{on: "PaymentRefunded", act: releaseStock, done: "StockReleased"})
}

func reserveStock(ctx context.Context, tx *sql.Tx, o Order) error {
	for _, item := range inLockOrder(o.Items) {
		var available int64
		err := tx.QueryRowContext(ctx, "SELECT available FROM stock WHERE sku = ? FOR UPDATE", item.SKU).Scan(&available)
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return err
		}
		if available < item.Quantity {
			return refusal("out of stock: " + item.SKU)
		}
	}
	return moveStock(ctx, tx, o, -1, "ReserveStock")
}

func releaseStock(ctx context.Context, tx *sql.Tx, o Order) error {
	return moveStock(ctx, tx, o, +1, "ReleaseStock")
}

func packParcel(ctx context.Context, tx *sql.Tx, o Order) error {
	return record(ctx, tx, o.ID, "PackParcel", 0)
}

func unpackParcel(ctx context.Context, tx *sql.Tx, o Order) error {
	return record(ctx, tx, o.ID, "UnpackParcel", 0)
}

func moveStock(ctx context.Context, tx *sql.Tx, o Order, sign int64, effect string) error {
	for _, item := range inLockOrder(o.Items) {
		_, err := tx.ExecContext(ctx,
			"UPDATE stock SET available = available + ? WHERE sku = ?", sign*item.Quantity, item.SKU)
		if err != nil {
			return err
		}
	}
	return record(ctx, tx, o.ID, effect, 0)
}

// inLockOrder sorts by SKU. Transactions that take their locks in the same order cannot deadlock with each other.
func inLockOrder(items []Item) []Item {
	return slices.SortedFunc(slices.Values(items), func(a, b Item) int { return strings.Compare(a.SKU, b.SKU) })
}
