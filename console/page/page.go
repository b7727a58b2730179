// Package page renders the console's pages as HTML, JSON and CSV. Callers supply values, never markup, so html/template
// escapes all text.
package page

import (
	"bytes"
	"embed"
	"encoding/json"
	"html/template"
	"maps"
	"net/http"
	"net/url"
	"sync"
)

//go:embed assets
var assets embed.FS

//go:embed page.html
var source string

var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("page").Funcs(template.FuncMap{"cell": cellOf, "visible": visible}).Parse(source))
})

// Assets serves the files below /assets/.
func Assets() http.Handler { return http.FileServerFS(assets) }

// Page is the content of one response, in the order in which it is shown.
type Page struct {
	URL                 *url.URL
	Status              int
	User, Token, Footer string
	NoLogOut            bool   // the browser would log in again by itself
	SignOn              string // the address that starts single sign-on
	Section, Title, Tab string
	Menu, Tabs          []Link
	Notes               []Note
	Tiles               []Tile
	Span                string
	Spans               []Link // the time spans that the charts can show
	Charts              []Chart
	Query               *Form  // changes what the page shows
	Tail                string // the address of a stream of new rows for the first table
	Tables              []*Table
	More                string // the address that continues the page
	Command             string // does the same in a shell
	Forms               []Form

	incomplete bool
}

// Tone is the colour of a note or badge.
type Tone string

// The tones.
const (
	Info Tone = "info"
	Good Tone = "good"
	Warn Tone = "warn"
	Bad  Tone = "bad"
)

// Note is a banner.
type Note struct {
	Tone Tone
	Text string
}

// Tile is a headline value.
type Tile struct {
	Label string
	Value any
}

// Form asks for input. Its title is also the text of its button.
type Form struct {
	Title, Help  string
	Fields       []Field
	Open, Danger bool
}

// Field is an input. Type is an HTML input type or "textarea"; with Options it is a menu.
type Field struct {
	Name, Label, Value, Type, Hint string
	Options                        []string
}

// Note adds a banner.
func (p *Page) Note(tone Tone, text string) { p.Notes = append(p.Notes, Note{tone, text}) }

// Incomplete warns that rows or values are missing, and marks exports accordingly.
func (p *Page) Incomplete(text string) {
	p.incomplete = true
	p.Note(Warn, text)
}

// Tile adds a headline value.
func (p *Page) Tile(label string, value any) { p.Tiles = append(p.Tiles, Tile{label, value}) }

// With returns the page's address with parameters replaced. An empty value removes one.
func (p *Page) With(pairs ...string) string {
	q := p.Without()
	for i := 0; i < len(pairs); i += 2 {
		if q.Del(pairs[i]); pairs[i+1] != "" {
			q.Set(pairs[i], pairs[i+1])
		}
	}
	return (&url.URL{Path: p.URL.Path, RawQuery: q.Encode()}).String()
}

// Without returns the page's other parameters.
func (p *Page) Without(names ...string) url.Values {
	q := p.URL.Query()
	for _, name := range append(names, "done") {
		q.Del(name)
	}
	return q
}

// Format is "json", "csv", or empty for HTML.
func (p *Page) Format() string {
	if f := p.URL.Query().Get("format"); f == "json" || f == "csv" {
		return f
	}
	return ""
}

// Write sends the page in the format that its address asks for.
func (p *Page) Write(w http.ResponseWriter) {
	var body bytes.Buffer
	var err error
	kind := "text/html; charset=utf-8"
	switch {
	case p.Format() == "":
		err = templates().Execute(&body, p)
	case p.Format() == "csv" && p.Status == http.StatusOK && len(p.Tables) > 0:
		name := p.Tables[0].ID
		if p.incomplete {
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
		summary[keyOf(t.Label)] = plain(t.Value)
	}
	for _, n := range p.Notes {
		notes = append(notes, n.Text)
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
