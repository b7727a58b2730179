package console

import (
	"net/url"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/console/page"
)

func TestAnOldSuccessMessageIsNotShownAsCurrent(t *testing.T) {
	v, sent := &request{site: &site{sessions: newSessions()}, resultMessage: "Drained."}, time.Unix(1e9, 0)
	address, err := url.Parse(v.withSuccessMessage("/broker?id=3", sent))
	if err != nil {
		t.Fatal(err)
	}
	for age, want := range map[time.Duration]page.Note{
		time.Second:     {Tone: page.ToneGood, Text: "Drained."},
		3 * time.Minute: {Tone: page.ToneInfo, Text: "The result of an action 3m ago was: Drained."},
	} {
		v.Page = &page.Page{URL: address}
		v.showSuccessMessage(sent.Add(age))
		if len(v.Notes) != 1 || v.Notes[0] != want {
			t.Errorf("after %v: %+v, want %+v", age, v.Notes, want)
		}
	}
}
