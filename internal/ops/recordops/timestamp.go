package recordops

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/textfile"
	"github.com/karstlog/karst/internal/util/timeparse"
)

// franz-go converts a record's timestamp through nanoseconds in 64 bits, which hold the years 1678
// to 2261. Outside of them the product wraps around without an error, in both directions.

// ParseRecordTimestamp reads the timestamp of a record in a file. A negative number is milliseconds
// too.
func ParseRecordTimestamp(text string) (time.Time, error) {
	if ms, err := strconv.ParseInt(text, 10, 64); err == nil && ms < 0 {
		return time.UnixMilli(ms), CheckTimestamp(text, time.UnixMilli(ms))
	}
	t, err := timeparse.Time(text, time.Now())
	if err != nil {
		return t, operr.Invalidf("%s", err)
	}
	return t, CheckTimestamp(text, t)
}

func CheckTimestamp(text string, t time.Time) error {
	if t.Before(time.Unix(0, math.MinInt64)) || t.After(time.Unix(0, math.MaxInt64)) {
		return fmt.Errorf("%s is outside the supported timestamp range (years 1678 to 2261); numeric timestamps are "+
			"milliseconds since 1970", text)
	}
	return nil
}

// WarnOfWrongTimestampUnit warns if a record's timestamp looks like seconds or a spreadsheet's day
// number instead of milliseconds.
func WarnOfWrongTimestampUnit(t time.Time, warn textfile.WarnFunc) {
	if t.UTC().Year() == 1970 {
		warn("timestamp %d is in 1970, so retention may delete the record within a day; numeric timestamps are "+
			"milliseconds, not seconds or days", t.UnixMilli())
	}
}

// FixTimestampOverflows calls FixTimestampOverflow for each record.
func FixTimestampOverflows(fetches kgo.Fetches) { fetches.EachRecord(FixTimestampOverflow) }

// FixTimestampOverflow undoes the overflow of a fetched record's timestamp, which occurs for
// example if a producer wrote microseconds. franz-go multiplies the milliseconds by 10^6, which is
// 2^6 times an odd number, so the product still determines the low 58 bits of the timestamp.
func FixTimestampOverflow(r *kgo.Record) {
	const inverse = 0x790fb65668c26139 // of 15625, modulo 2^64
	r.Timestamp = time.UnixMilli(int64(uint64(r.Timestamp.UnixNano())*inverse) >> 6)
}
