package page

import (
	"cmp"
	"fmt"
	"slices"
)

// Form is an HTML form. When it is submitted, its title distinguishes it from the page's other
// forms.
type Form struct {
	Title, Help string
	Button      string // the title, if empty
	Fields      []Field
	// Fold is the heading of the fields that are Folded.
	Fold string
	// Losses turns the form into a confirmation of these consequences, which comes first on its
	// page. They are shown as a list and are not capitalized, because a line may begin with a
	// case-sensitive name.
	Losses []string
	// Primary makes this form's button the page's primary button. If no form sets it, the first
	// form without Danger gets that button.
	Primary bool
	// Expanded shows the form expanded on the page, and not behind a button.
	Expanded bool
	// AtBottom shows the form expanded at the bottom of the page, below everything that the user
	// should read first.
	AtBottom bool
	Danger   bool
}

// Field is an input. Type is an HTML input type or "textarea". A field with Options is a drop-down
// list.
type Field struct {
	Name, Label, Value, Type string
	Hint                     string // the placeholder of the empty field
	Help                     string // shown below the field
	Options                  []string
	Suggestions              []string // offered while the user types
	Time                     bool     // the field may hold a time, so the browser sends its time zone
	Folded                   bool     // hidden under the form's Fold, unless such a field has a value
}

// Roomy reports whether the field needs more than the usual width, for its hint or for a time with
// its UTC offset.
func (f Field) Roomy() bool { return f.Time || len(f.Hint) > 16 }

// RowForm is a cell that opens into a form.
type RowForm struct {
	Label string
	Form  boundForm
}

// NewRowForm returns a cell with a button that opens f in place. f is sent like the page's other forms.
func (p *Page) NewRowForm(label string, f Form) *RowForm {
	p.rowForms++
	form := p.bindForm(f, fmt.Sprint("row-", p.rowForms))
	form.InRow = true
	return &RowForm{label, form}
}

// boundForm is a form with the id, the target URL and the CSRF token that the browser needs to
// submit it.
type boundForm struct {
	Form
	ID, Action, Token string
	Serial, Subject   string
	InRow             bool
}

func (p *Page) bindForm(f Form, id string) boundForm {
	f.Button = cmp.Or(f.Button, f.Title)
	return boundForm{Form: f, ID: id, Action: p.With(), Token: p.Token, Serial: p.Serial, Subject: p.Subject}
}

// Part returns the form with only its folded fields, or only the others.
func (s boundForm) Part(folded bool) boundForm {
	s.Fields = slices.DeleteFunc(slices.Clone(s.Fields), func(f Field) bool { return f.Folded != folded })
	return s
}

// Filled reports whether any field has a value.
func (s boundForm) Filled() bool {
	return slices.ContainsFunc(s.Fields, func(f Field) bool { return f.Value != "" })
}

// actions groups a page's forms by where they appear: behind the primary button, in the menu, or
// expanded on the page.
type actions struct {
	Main                        *boundForm
	Questions, Menu, Open, Last []boundForm
}

func (p *Page) actions() (a actions) {
	main := slices.IndexFunc(p.Forms, func(f Form) bool { return f.Primary })
	if main < 0 {
		main = slices.IndexFunc(p.Forms, func(f Form) bool { return !f.Danger })
	}
	var dangers []boundForm
	for i, f := range p.Forms {
		s := p.bindForm(f, "do-"+keyOf(f.Title))
		switch {
		case len(f.Losses) > 0:
			a.Questions = append(a.Questions, s)
		case f.AtBottom:
			a.Last = append(a.Last, s)
		case f.Expanded:
			a.Open = append(a.Open, s)
		case i == main:
			a.Main = &s
		case f.Danger:
			dangers = append(dangers, s)
		default:
			a.Menu = append(a.Menu, s)
		}
	}
	a.Menu = append(a.Menu, dangers...)
	return a
}

func (p *Page) queryForm() boundForm { return p.bindForm(*p.Query, "query") }
