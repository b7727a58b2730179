package recordview

import (
	"bytes"
	"regexp"
	"strconv"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/textfile"
)

// textRun is a span of text of one colour.
type textRun struct {
	Text, Class string
	Marked      bool
}

const (
	lineBytes    = 240      // of a key or value in a record's line
	contextBytes = 24       // shown before a match that is far from the start
	searchBytes  = 64 << 10 // how far into a key or value a match is searched for
	maxMarks     = 100
)

// excerpt returns a one-line excerpt of text. The excerpt begins at the start of text, or shortly
// before the first match of mark if that lies further on.
func excerpt(text []byte, isJSON bool, mark *regexp.Regexp) (runs []textRun) {
	from := 0
	if mark != nil {
		if at := mark.FindIndex(text[:min(len(text), searchBytes)]); at != nil && at[0] > 2*contextBytes {
			from, runs = runeStart(text, at[0]-contextBytes), []textRun{{Text: "…"}}
		}
	}
	to := runeStart(text, from+lineBytes)
	classes := make([]string, to-from)
	if isJSON {
		classifyJSONBytes(text, from, classes)
	}
	head := bytes.ReplaceAll(text[from:to], []byte("\r"), []byte(" "))
	runs = append(runs, splitIntoRuns(head, classes, mark)...)
	if to < len(text) {
		runs = append(runs, textRun{Text: "…"})
	}
	return runs
}

func runeStart(text []byte, at int) int {
	for at = min(at, len(text)); at > 0 && at < len(text) && !utf8.RuneStart(text[at]); {
		at--
	}
	return at
}

// classifyJSONBytes sets the class of each byte of a JSON document from an index on.
func classifyJSONBytes(doc []byte, from int, classes []string) {
	d := textfile.NewJSONDecoder(bytes.NewBuffer(doc))
	for at := 0; at < from+len(classes); {
		if _, err := d.ReadToken(); err != nil {
			return
		}
		end := int(d.InputOffset())
		start := end - len(bytes.TrimLeft(doc[at:end], ",: \t\r\n"))
		class := classOf(doc[start])
		if parent, tokens := d.StackIndex(d.StackDepth()); class == "string" && parent == '{' && tokens%2 == 1 {
			class = "name"
		}
		for i := max(start, from); i < min(end, from+len(classes)); i++ {
			classes[i-from] = class
		}
		at = end
	}
}

// classOf is the class of a token that begins with c.
func classOf(c byte) string {
	switch c {
	case '{', '}', '[', ']', ',', ':', ' ', '\t', '\r', '\n':
		return ""
	case '"':
		return "string"
	case 't', 'f', 'n':
		return "literal"
	}
	return "number"
}

// splitIntoRuns cuts text where its class changes and where a match begins or ends. classes may be
// nil.
func splitIntoRuns(text []byte, classes []string, mark *regexp.Regexp) (runs []textRun) {
	marked := make([]bool, len(text))
	if mark != nil {
		for _, at := range mark.FindAllIndex(text, maxMarks) {
			for i := at[0]; i < at[1]; i++ {
				marked[i] = true
			}
		}
	}
	for from, to := 0, 1; from < len(text); to++ {
		if to == len(text) || marked[to] != marked[from] || classes != nil && classes[to] != classes[from] {
			r := textRun{Text: page.EscapeControlChars(string(text[from:to])), Marked: marked[from]}
			if classes != nil {
				r.Class = classes[from]
			}
			runs, from = append(runs, r), to
		}
	}
	return runs
}

// node is a value in a JSON tree. It has Children and Brackets, or Value.
type node struct {
	Name, Value []textRun
	Class       string
	Brackets    []string
	Children    []node
	Count       string
	Open        bool
}

// tree converts JSON into nodes for display, up to a limit of nodes and of bytes.
type tree struct {
	mark    *regexp.Regexp
	nodes   int
	bytes   int
	clipped bool
}

const (
	openDepth = 3
	maxDepth  = 24
)

// node builds the tree node for a JSON value. It also reports whether the value contains a
// match of the search, because such a node is shown expanded.
func (t *tree) node(name, doc []byte, depth int) (n node, marked bool) {
	t.nodes--
	if name != nil {
		n.Name, marked = t.runs(recordops.UnquoteJSON(name))
	}
	if n.Class = classOf(doc[0]); n.Class != "" || len(doc) == 2 || depth == maxDepth {
		if n.Class == "string" { // without escapes such as \u00fc
			doc = recordops.AppendJSONString(nil, recordops.UnquoteJSON(doc))
		}
		value, found := t.runs(doc)
		n.Value = value
		return n, marked || found
	}
	n.Brackets = []string{string(doc[0]), string(doc[len(doc)-1])}
	count, inside := 0, false
	for name, value := range recordops.JSONMembers(doc) {
		count++
		if t.nodes > 0 && t.bytes > 0 {
			child, found := t.node(name, value, depth+1)
			n.Children, inside = append(n.Children, child), inside || found
		}
	}
	if left := count - len(n.Children); left > 0 {
		n.Children, t.clipped = append(n.Children, node{Value: []textRun{{Text: "… " + strconv.Itoa(left) + " more"}}}), true
	}
	n.Count, n.Open = strconv.Itoa(count), inside || depth == 0 || depth < openDepth && count <= 20
	return n, marked || inside
}

func (t *tree) runs(text []byte) (runs []textRun, marked bool) {
	to := runeStart(text, max(t.bytes, lineBytes))
	runs = splitIntoRuns(text[:to], nil, t.mark)
	if to < len(text) {
		runs, t.clipped = append(runs, textRun{Text: "…"}), true
	}
	t.bytes -= to
	for _, r := range runs {
		marked = marked || r.Marked
	}
	return runs, marked
}
