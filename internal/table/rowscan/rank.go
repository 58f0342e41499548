package rowscan

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
)

// maxRankedDigits is the precision of the widest DECIMAL whose values fit 64 bits.
const maxRankedDigits = 18

// sortable reports whether rank orders the column's values as the server does.
func (k *keyColumn) sortable() bool {
	if k.Type == event.ColumnDecimal {
		return k.Meta>>8 <= maxRankedDigits
	}
	return !k.isText()
}

// rank returns a number that sorts as a value does on the server. text is what was selected, and is not NULL.
func (k *keyColumn) rank(text []byte) (rank uint64, err error) {
	stored := strings.Trim(string(k.appendStored(nil, text)), `"`)
	switch {
	case k.isClock():
		rank, err = k.rankClock(stored)
	case k.Type == event.ColumnFloat, k.Type == event.ColumnDouble:
		rank, err = rankFloat(stored)
	case k.Type == event.ColumnDecimal: // all values have the same number of decimals
		rank, err = rankSigned(strings.Replace(stored, ".", "", 1))
	case k.Unsigned, k.Type == event.ColumnBit, k.Type == event.ColumnEnum, k.Type == event.ColumnSet:
		rank, err = strconv.ParseUint(stored, 10, 64)
	default:
		rank, err = rankSigned(stored)
	}
	if err != nil {
		return 0, fmt.Errorf("sorting by column %s: %w", k.Name, err)
	}
	return rank, nil
}

const signBit = 1 << 63

func rankSigned(text string) (uint64, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	return uint64(n) ^ signBit, err
}

func rankFloat(text string) (uint64, error) {
	f, err := strconv.ParseFloat(text, 64)
	if f < 0 {
		return ^math.Float64bits(f), err
	}
	return math.Float64bits(math.Abs(f)) | signBit, err // -0 equals 0
}

// rankClock takes the fields of a date or time as the digits of one number. That also orders zero and invalid dates.
func (k *keyColumn) rankClock(text string) (uint64, error) {
	// The radix of each field. The first is not needed. All values have the same number of fractional digits.
	radixes := []uint64{0, 13, 32, 24, 60, 60, 1e6}
	if k.Type == event.ColumnTime {
		radixes = radixes[3:]
	}
	fields := strings.FieldsFunc(text, func(r rune) bool { return r < '0' || r > '9' })
	if len(fields) > len(radixes) {
		return 0, fmt.Errorf("%.40q is no date or time", text)
	}
	var total uint64
	for i, field := range fields {
		n, err := strconv.ParseUint(field, 10, 32)
		if err != nil {
			return 0, err
		}
		total = total*radixes[i] + n
	}
	if strings.HasPrefix(text, "-") {
		return signBit - total, nil
	}
	return signBit + total, nil
}
