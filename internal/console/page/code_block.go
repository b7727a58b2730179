package page

import (
	"html/template"
	"strings"

	"github.com/aymanbagabas/go-udiff/lcs"
)

// block is one element of a page's body. Blocks are shown in the order in which they were added.
type block struct {
	Page  *Page
	Table *Table
	Code  *CodeBlock
	HTML  template.HTML
}

// CodeBlock is text of many lines, with a button that copies it.
type CodeBlock struct {
	Title, Text string
	Help        string // a sentence above the text
	Key         string // the block's name in JSON; empty: not exported
	Half        bool   // show the block at half width, if there is room
	Diff        []DiffLine
}

// AddCodeBlock adds a block of text.
func (p *Page) AddCodeBlock(title, text string) *CodeBlock {
	c := &CodeBlock{Title: title, Text: text}
	p.blocks = append(p.blocks, block{Code: c})
	return c
}

// AddDiff adds a block that shows which lines were removed and added between two texts.
func (p *Page) AddDiff(title, before, after string) *CodeBlock {
	c := p.AddCodeBlock(title, after)
	c.Diff = diff(strings.Split(before, "\n"), strings.Split(after, "\n"))
	return c
}

// AddHTML adds HTML that another html/template has rendered. The JSON and CSV exports omit it.
func (p *Page) AddHTML(html template.HTML) { p.blocks = append(p.blocks, block{HTML: html}) }

// shownBlocks returns the blocks to show above the page's charts if top is set, and otherwise those
// below the charts.
func (p *Page) shownBlocks(top bool) (shown []block) {
	for _, b := range p.blocks {
		if t := b.Table; t == nil && !top || t != nil && t.AboveCharts == top && !t.ExportOnly {
			b.Page = p
			shown = append(shown, b)
		}
	}
	return shown
}

// DiffLine is a line of a comparison. Sign is "-", "+" or " ".
type DiffLine struct{ Sign, Text string }

// diff returns the lines of both texts. The library stops its search after about 100 changed lines,
// which bounds time and memory, and reports the part that it has not compared as changed.
func diff(a, b []string) (lines []DiffLine) {
	add := func(sign string, texts ...string) {
		for _, text := range texts {
			lines = append(lines, DiffLine{sign, text})
		}
	}
	next := 0
	for _, d := range lcs.DiffLines(a, b) {
		add(" ", a[next:d.Start]...)
		add("-", a[d.Start:d.End]...)
		add("+", b[d.ReplStart:d.ReplEnd]...)
		next = d.End
	}
	add(" ", a[next:]...)
	return lines
}
