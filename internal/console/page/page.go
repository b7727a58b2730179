// Package page renders the console's pages as HTML, JSON and CSV.
//
// A handler fills a Page with a headline, notes, tiles, charts, tables and forms, and Page.Write
// renders it in the format that the URL selects. The types of a cell's value, such as Bytes, Link
// and Badge, determine how the value is displayed, sorted and exported. Callers supply values and
// templates, never markup, so html/template escapes all text.
package page

import (
	"bytes"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"time"
)

// Page is the content of one response, in the order in which it is shown.
type Page struct {
	URL    *url.URL
	Status int
	Layout
	SignOn              string // the URL that starts single sign-on
	Section, Title, Tab string
	Forms               []Form // the actions: one primary button, and a menu for the others
	Tabs                []Link
	Notes               []Note
	Leading             *Headline
	Tiles               []Tile
	Span                string
	Spans               []Link             // the time spans that the charts can show
	Marks               []ChartEventMarker // for the charts that are added afterwards
	Charts              []Chart
	Query               *Form // changes what the page shows
	Tables              []*Table
	More                string // the URL of the next page of results
	Command             string // the equivalent shell command
	// The page's forms send these back in hidden fields. Serial differs for each response. Subject
	// identifies the resource that the page shows, if that resource can be recreated under the same
	// name.
	Serial, Subject string
	// Live makes the browser fetch the page every few seconds, and patch the parts that have
	// changed.
	Live bool
	// Uses names further assets to load. Each name stands for NAME.css and NAME.js.
	Uses []string

	blocks   []block
	rowForms int
	Examined string // a sentence on the age of the findings
	Soon     bool   // a live page refreshes early, because a result is pending

	incomplete bool
}

// Layout holds the parts that surround the content of every page, such as the menu.
type Layout struct {
	Cluster, Version string
	Menu             []MenuGroup
	User, Token      string
	UserGroups       string
	NoLogOut         bool // the browser would authenticate again automatically
	Measured         time.Time
	MeasuredBy       int32
}

// MenuGroup is a heading in the sidebar, and the sections below it.
type MenuGroup struct {
	Title    string
	Sections []Link
}

// Tone is the colour of a note or badge.
type Tone string

// The tones.
const (
	ToneInfo Tone = "info"
	ToneGood Tone = "good"
	ToneWarn Tone = "warn"
	ToneBad  Tone = "bad"
)

// Note is a banner.
type Note struct {
	Tone Tone
	Text string
}

// Tile is a labelled value that a page shows prominently at its top.
type Tile struct {
	Label string // determines the key in exports
	Title string // what the page shows
	Value any
}

// Headline is the sentence at the top of a page, and the lines of detail below it.
type Headline struct {
	Tone    Tone
	Text    string
	Details []string
}

// SetHeadline sets the sentence at the top of the page. Exports include it in the notes. The
// browser converts a time that is written as "15:04 UTC" to its own time zone.
func (p *Page) SetHeadline(tone Tone, text string, details ...string) {
	p.Leading = &Headline{tone, text, details}
}

// AddNote adds a banner.
func (p *Page) AddNote(tone Tone, text string) { p.Notes = append(p.Notes, Note{tone, text}) }

// MarkIncomplete warns that rows or values are missing, and marks exports accordingly.
func (p *Page) MarkIncomplete(text string) {
	p.incomplete = true
	p.AddNote(ToneWarn, text)
}

// AddTile adds a labelled value that is shown prominently at the top of the page.
func (p *Page) AddTile(label string, value any) { p.AddTileWithTitle(label, label, value) }

// AddTileWithTitle adds a tile that is shown under title, while exports keep the key of label.
func (p *Page) AddTileWithTitle(label, title string, value any) {
	p.Tiles = append(p.Tiles, Tile{label, title, value})
}

// With returns the page's URL with parameters replaced, given as pairs of name and value. An empty
// value removes the parameter.
func (p *Page) With(pairs ...string) string {
	q := p.Without()
	for i := 0; i < len(pairs); i += 2 {
		q.Del(pairs[i])
		if pairs[i+1] != "" {
			q.Set(pairs[i], pairs[i+1])
		}
	}
	return (&url.URL{Path: p.URL.Path, RawQuery: q.Encode()}).String()
}

// Without returns the page's query parameters, except the named ones.
func (p *Page) Without(names ...string) url.Values {
	q := p.URL.Query()
	for _, name := range append(names, "done", "said", "seal", "again") {
		q.Del(name)
	}
	return q
}

// ExportFormat is "json", "csv", or empty for HTML.
func (p *Page) ExportFormat() string {
	if f := p.URL.Query().Get("format"); f == "json" || f == "csv" {
		return f
	}
	return ""
}

// Write sends the page in the format that its URL selects.
func (p *Page) Write(w http.ResponseWriter) {
	var body bytes.Buffer
	var err error
	kind := "text/html; charset=utf-8"
	switch {
	case p.ExportFormat() == "":
		err = templates().Execute(&body, p)
	case p.ExportFormat() == "csv" && p.Status == http.StatusOK && len(p.Tables) > 0:
		name := p.Tables[0].ID
		if p.incomplete || p.More != "" { // CSV has no place for the URL of the next page
			name += "-incomplete"
		}
		w.Header().Set("Content-Disposition", `attachment; filename="karst-`+name+`.csv"`)
		kind, err = "text/csv; charset=utf-8", p.Tables[0].writeCSV(&body)
	default:
		kind, err = "application/json", json.NewEncoder(&body).Encode(p.document())
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", kind)
	w.WriteHeader(p.Status)
	_, _ = body.WriteTo(w) // the client is gone if this fails
}

func (p *Page) document() map[string]any {
	doc, summary, notes := map[string]any{}, map[string]any{}, []string{}
	for _, t := range p.Tables {
		doc[t.ID] = t.objects()
	}
	for _, t := range p.Tiles {
		summary[keyOf(t.Label)] = exportValue(t.Value)
	}
	for _, n := range p.Notes {
		notes = append(notes, n.Text)
	}
	if p.Leading != nil {
		notes = append(append(notes, p.Leading.Text), p.Leading.Details...)
	}
	for _, b := range p.blocks {
		if b.Code != nil && b.Code.Key != "" {
			doc[b.Code.Key] = b.Code.Text
		}
	}
	maps.Copy(doc, map[string]any{"summary": summary, "notes": notes})
	if p.incomplete {
		doc["incomplete"] = true
	}
	if p.More != "" {
		doc["continue"] = p.More
	}
	return doc
}
