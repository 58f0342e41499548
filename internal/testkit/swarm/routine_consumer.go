package main

import (
	"context"
	"fmt"
	"regexp"
	"strconv"

	"outbox-relay/relay/relaytest"
)

// fate is what should become of a row.
type fate int

const (
	published fate = iota
	rolledBack
	ignored // by a condition of the rules
)

type partition struct {
	topic string
	id    int32
}

// delivery is a record that the consumer has read.
type delivery struct {
	partition partition
	key       string
	number    int // of its row; -1 if it has none
}

// consumer remembers every record of an episode, also after it has expired or was compacted.
type consumer struct {
	topics  []string
	next    map[partition]int64 // offsets
	records []delivery          // each partition's are in order
	kept    map[string]int      // how many records each topic had at the last read
}

var rowNumber = regexp.MustCompile(`"n": ?(\d+)`)

// read adds the new records.
func (c *consumer) read(ctx context.Context, brokers []string) error {
	if c.next == nil {
		c.next = map[partition]int64{}
	}
	c.kept = map[string]int{}
	o := relaytest.ConsumeOptions{Brokers: brokers, Topics: c.topics}
	return relaytest.Consume(ctx, o, func(m relaytest.Message) (err error) {
		c.kept[m.Topic]++
		d := delivery{partition: partition{m.Topic, m.Partition}, key: string(m.Key), number: -1}
		if m.Offset < c.next[d.partition] {
			return nil
		}
		if match := rowNumber.FindSubmatch(m.Value); match != nil {
			d.number, err = strconv.Atoi(string(match[1]))
		}
		c.next[d.partition] = m.Offset + 1
		c.records = append(c.records, d)
		return err
	})
}

// present returns the numbers of the rows that have had a record.
func (c *consumer) present() map[int]bool {
	present := map[int]bool{}
	for _, d := range c.records {
		present[d.number] = true
	}
	return present
}

// missing describes the rows that should have a record and have none, or returns "".
func (c *consumer) missing(rows []fate) string {
	present := c.present()
	var numbers []int
	for number, f := range rows {
		if f == published && !present[number] {
			numbers = append(numbers, number)
		}
	}
	if len(numbers) == 0 {
		return ""
	}
	return fmt.Sprintf("%d rows are missing, from row %d to row %d", len(numbers), numbers[0], numbers[len(numbers)-1])
}

// wrong describes the first record that should not exist or is out of order, or returns "". Rows may repeat. New rules
// and partitions move keys, so a row is in order if any of its records precedes the later rows of its key.
func (c *consumer) wrong(rows []fate) string {
	type sequence struct {
		partition partition
		key       string
	}
	newest := map[sequence]int{}
	inOrder := map[int]bool{}
	for _, d := range c.records {
		if d.number < 0 || d.number >= len(rows) || rows[d.number] != published {
			return fmt.Sprintf("row %d should not be in %s", d.number, d.partition.topic)
		}
		s := sequence{d.partition, d.key}
		if d.number >= newest[s] {
			newest[s] = d.number
			inOrder[d.number] = true
		}
	}
	for _, d := range c.records {
		if !inOrder[d.number] {
			return fmt.Sprintf("row %d of the key %s is out of order in %s", d.number, d.key, d.partition.topic)
		}
	}
	return ""
}
