package recordcmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
)

// inputPosition is a record's number in the input, starting at 1, and its line number, or 0 if the
// input has no lines.
type inputPosition struct{ record, line int64 }

func (p inputPosition) String() string {
	if p.line == 0 || p.line == p.record {
		return fmt.Sprint("record ", p.record)
	}
	return fmt.Sprintf("record %d (line %d)", p.record, p.line)
}

// outcomeTracker records which input records were written, so that the user can resume after an
// error. Many records are in flight concurrently, so records that follow a rejected one may still
// be written. It stores only the failures, whose number is bounded by the client's buffer, and the
// skipped dead-letter records.
type outcomeTracker struct {
	last              inputPosition // the last record that was written
	failed, uncertain []int64       // uncertain is a subset of failed
}

func (a *outcomeTracker) add(at inputPosition, err error) {
	if err == nil {
		if at.record > a.last.record {
			a.last = at
		}
		return
	}
	a.failed = append(a.failed, at.record)
	if kafkaErr, ok := errors.AsType[*kerr.Error](err); !ok || kafkaErr.Retriable || kafkaErr == kerr.UnknownServerError {
		a.uncertain = append(a.uncertain, at.record)
	}
}

func (a *outcomeTracker) String() string {
	var written, uncertain numberRanges
	next := int64(1)
	for _, n := range append(slices.Sorted(slices.Values(a.failed)), a.last.record+1) {
		written.add(next, min(n-1, a.last.record))
		next = max(next, n+1)
	}
	for _, n := range slices.Sorted(slices.Values(a.uncertain)) {
		uncertain.add(n, n)
	}
	text := "no record was written"
	switch {
	case len(written) == 1 && written[0][0] == 1:
		text = fmt.Sprintf("the input was written up to and including %s", a.last)
	case len(written) > 0:
		text = fmt.Sprintf("some records were written after the first failure; input records written: %s", written)
	case len(uncertain) > 0:
		text = "no record was acknowledged"
	}
	if len(uncertain) > 0 {
		text += fmt.Sprintf("; these records may or may not have been written: %s", uncertain)
	}
	return text
}

// numberRanges are ascending ranges, with both ends included.
type numberRanges [][2]int64

func (r *numberRanges) add(first, last int64) {
	switch n := len(*r); {
	case first > last:
	case n > 0 && (*r)[n-1][1]+1 == first:
		(*r)[n-1][1] = last
	default:
		*r = append(*r, [2]int64{first, last})
	}
}

func (r numberRanges) String() string {
	parts := make([]string, len(r))
	for i, ends := range r {
		parts[i] = fmt.Sprint(ends[0])
		if ends[1] > ends[0] {
			parts[i] += fmt.Sprint("-", ends[1])
		}
	}
	return strings.Join(parts, ", ")
}
