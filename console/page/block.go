package page

import (
	"html/template"
	"strings"
)

// block is one piece of a page's body. The pieces are shown in the order in which they were added.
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
	Key         string // its name in JSON; without one it is not exported
	Half        bool   // beside its neighbour, if there is room
	Diff        []DiffLine
}

// Code adds a block of text.
func (p *Page) Code(title, text string) *CodeBlock {
	c := &CodeBlock{Title: title, Text: text}
	p.blocks = append(p.blocks, block{Code: c})
	return c
}

// Diff adds a block that shows which lines were removed and added between two texts.
func (p *Page) Diff(title, before, after string) *CodeBlock {
	c := p.Code(title, after)
	c.Diff = diff(strings.Split(before, "\n"), strings.Split(after, "\n"))
	return c
}

// Include adds HTML that another html/template has rendered. The JSON and CSV exports omit it.
func (p *Page) Include(html template.HTML) { p.blocks = append(p.blocks, block{HTML: html}) }

// shownBlocks returns the blocks to show above the page's charts if top is set, and otherwise those
// below the charts.
func (p *Page) shownBlocks(top bool) (shown []block) {
	for _, b := range p.blocks {
		if t := b.Table; t == nil && !top || t != nil && t.Top == top && !t.Unseen {
			b.Page = p
			shown = append(shown, b)
		}
	}
	return shown
}

// DiffLine is a line of a comparison. Sign is "-", "+" or " ".
type DiffLine struct{ Sign, Text string }

// maxDiffCells bounds the memory of a comparison. Beyond it, all lines between the first and the
// last change count as changed.
const maxDiffCells = 1 << 20

func diff(a, b []string) (lines []DiffLine) {
	add := func(sign string, texts ...string) {
		for _, text := range texts {
			lines = append(lines, DiffLine{sign, text})
		}
	}
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		add(" ", a[0])
		a, b = a[1:], b[1:]
	}
	same := 0
	for same < min(len(a), len(b)) && a[len(a)-1-same] == b[len(b)-1-same] {
		same++
	}
	end, i, j := a[len(a)-same:], 0, 0
	if a, b = a[:len(a)-same], b[:len(b)-same]; len(a)*len(b) <= maxDiffCells {
		for common := commonLines(a, b); i < len(a) && j < len(b); {
			switch {
			case a[i] == b[j]:
				add(" ", a[i])
				i, j = i+1, j+1
			case common[i+1][j] >= common[i][j+1]:
				add("-", a[i])
				i++
			default:
				add("+", b[j])
				j++
			}
		}
	}
	add("-", a[i:]...)
	add("+", b[j:]...)
	add(" ", end...)
	return lines
}

// commonLines holds, at [i][j], the length of the longest common subsequence of a[i:] and b[j:].
func commonLines(a, b []string) [][]int32 {
	n := make([][]int32, len(a)+1)
	n[len(a)] = make([]int32, len(b)+1)
	for i := len(a) - 1; i >= 0; i-- {
		n[i] = make([]int32, len(b)+1)
		for j := len(b) - 1; j >= 0; j-- {
			n[i][j] = max(n[i+1][j], n[i][j+1])
			if a[i] == b[j] {
				n[i][j] = n[i+1][j+1] + 1
			}
		}
	}
	return n
}
