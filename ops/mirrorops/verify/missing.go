package verify

import (
	"context"

	"github.com/karstlog/karst/protocol/private"
)

// missingRows returns a row for each thing that clients will miss here.
func (j Job) missingRows(ctx context.Context) (rows []Row) {
	answer, err := j.askBroker(ctx, private.CompareRequest{Missing: true, Patterns: j.Patterns})
	if err != nil {
		f := failure(LeftBehind.Text(), err)
		f.Kind = private.FindingUnknown // the list never decides the outcome
		return rowsOf(LeftBehind, []finding{f})
	}
	for _, m := range answer.Missing {
		rows = append(rows, Row{
			Topic: m.Note("").Topic, Partition: -1, Subject: LeftBehind,
			Verdict: Missing, Notes: []string{m.String()}, Missing: []private.Missing{m},
		})
	}
	return rows
}
