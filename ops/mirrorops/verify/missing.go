package verify

import (
	"context"

	"github.com/karstlog/karst/protocol/private"
)

// missingRows returns a row for each thing that clients will miss here.
func (j Job) missingRows(ctx context.Context) (rows []Row) {
	resp, err := j.askBroker(ctx, private.CompareRequest{Missing: true, Patterns: j.Patterns})
	if err != nil {
		f := failureFinding(NotMirrored.Text(), err)
		f.Kind = private.FindingUnknown // the list never decides the outcome
		return rowsOf(NotMirrored, []finding{f})
	}
	for _, m := range resp.Missing {
		rows = append(rows, Row{
			Topic: m.Note("").Topic, Partition: -1, Subject: NotMirrored,
			Outcome: Missing, Notes: []string{m.String()}, Missing: []private.MissingItem{m},
		})
	}
	return rows
}
