package proto

import (
	"fmt"
	"iter"
	"strings"

	"github.com/karstlog/karst/internal/schema"
)

const (
	maxWord = 500  // bytes of an identifier or a number
	maxLine = 4096 // bytes after which checkAndWrapText breaks a line
)

// checkAndWrapText checks the limits that must hold before the parser runs. It also breaks very
// long lines, because the parser finds a token's column by reading its line from the start.
func checkAndWrapText(text string) (string, error) {
	var out strings.Builder
	depth, dots, column := 0, 0, 0
	for token := range tokens(text) {
		switch c := token[0]; {
		case strings.IndexByte("{[(<", c) >= 0:
			depth++
		case strings.IndexByte("}])>", c) >= 0:
			depth = max(depth-1, 0)
		case strings.IndexByte("=;,:", c) >= 0:
			dots = 0
		case c == '.': // an option's name nests with each dot
			dots++
		case isWordByte(c) && len(token) > maxWord:
			return "", fmt.Errorf("the name %.40s... is longer than %d bytes", token, maxWord)
		}
		if depth > schema.MaxDepth || dots > schema.MaxDepth {
			return "", schema.ErrTooDeep
		}
		out.WriteString(token)
		column += len(token)
		if token == "\n" {
			column = 0
		} else if column > maxLine && strings.Contains(";,{}", token) {
			out.WriteByte('\n')
			column = 0
		}
	}
	return out.String(), nil
}

// unsupportedKeyword explains a syntax error caused by a keyword of edition 2024, which the parser
// does not support. It returns nil if the text has no such keyword.
func unsupportedKeyword(text string) error {
	line, previous := 1, ""
	for token := range tokens(text) {
		line += strings.Count(token, "\n")
		switch {
		case strings.TrimSpace(token) == "" || token[0] == '/':
			continue
		case previous == "import" && token == "option":
			return fmt.Errorf(`line %d: "import option" of edition 2024 is not supported; use a plain import`, line)
		case (previous == "export" || previous == "local") && (token == "message" || token == "enum"):
			return fmt.Errorf("line %d: the keyword %q of edition 2024 is not supported; remove it, which does not "+
				"change how records are encoded", line, previous)
		}
		previous = token
	}
	return nil
}

// tokens splits a text into words, strings, comments and single bytes. Their concatenation is the
// original text.
func tokens(text string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for text != "" {
			n := min(tokenLen(text), len(text))
			if !yield(text[:n]) {
				return
			}
			text = text[n:]
		}
	}
}

func tokenLen(text string) int {
	n := 1
	switch c := text[0]; {
	case isWordByte(c):
		for n < len(text) && isWordByte(text[n]) {
			n++
		}
	case c == '"' || c == '\'':
		for ; n < len(text) && text[n] != c && text[n] != '\n'; n++ {
			if text[n] == '\\' {
				n++
			}
		}
		n++
	case strings.HasPrefix(text, "//"):
		line, _, _ := strings.Cut(text, "\n")
		n = len(line)
	case strings.HasPrefix(text, "/*"):
		comment, _, _ := strings.Cut(text[2:], "*/")
		n = len(comment) + len("/**/")
	}
	return n
}

func isWordByte(c byte) bool {
	return c == '_' || '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}
