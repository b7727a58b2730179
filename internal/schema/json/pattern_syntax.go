package jsonschema

import (
	"strings"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// patternToken matches a quotation, an escape, a group's flags, a POSIX class, && or one character.
// The two escapes of a surrogate pair are one token.
var patternToken = lazyregexp.New(`(?s)\\Q.*?(\\E|$)|\\u(?i:d[89ab]..\]?\[?\\ud[c-f])|\\[pP]\{[\w-]+\}|\\x\{|\\.|` +
	`\(\?[a-zA-Z-]+[:)]|\[:\^?[a-z]+:\]|&&|.`)

// classMembers expands the escapes that match different characters in Java. Each expansion begins
// with a single character and ends with a range, so that an adjacent hyphen does not form a new
// range.
func classMembers(escape string) string {
	switch escape {
	case `\s`:
		return `\x20\t-\r`
	case `\S`:
		return `\x00\x01-\x08\x0e-\x1f!-` + "\U0010ffff"
	case `\h`:
		return `\t\x20\xa0\u1680\u180e\u202f\u205f\u3000\u2000-\u200a`
	case `\p{Alpha}`:
		return "ab-zA-Z"
	case `\p{Lower}`:
		return "ab-z"
	case `\p{Upper}`:
		return "AB-Z"
	case `\p{Digit}`:
		return "01-9"
	case `\p{Punct}`:
		return `!"-/:-@\x5b-\x60{-~`
	}
	return ""
}

// rewritePattern rewrites the parts of a pattern that the two engines would interpret differently
// than the author intended. It returns false if that is impossible, as for Java's intersections and
// unions of classes. forGo selects Go's engine, which rejects unknown escapes.
func rewritePattern(text string, forGo bool) (string, bool) {
	var b strings.Builder
	dotAll := []bool{false}    // the flag s of each open group
	class, nested := -1, false // where the open class begins in b, and whether a class had a [
	for _, token := range patternToken().FindAllString(text, -1) {
		members, top := classMembers(token), len(dotAll)-1
		switch {
		case members != "" && class >= 0:
			token = members
		case members != "":
			token = "[" + members + "]"
		case !forGo && needsGoEngine(token), token == "&&" && class >= 0, token == "]" && class < 0 && nested:
			return "", false
		case strings.Count(token, `\u`) == 2, classMembers(strings.Replace(token, `\P`, `\p`, 1)) != "":
			return "", false
		case strings.HasPrefix(token, `\p{Is`), strings.HasPrefix(token, `\P{Is`):
			return "", false // a script in Java, but a Unicode block in the backtracking engine
		case class >= 0:
			nested = nested || token == "["
			if open := b.String()[class:]; token == "]" && open != "[" && open != "[^" {
				class = -1
			} else if token == "]" && !forGo {
				token = `\]`
			}
		case token == "[":
			class = b.Len()
		case token == "." && !dotAll[top]:
			token = `[^\n\r\u2028\u2029]`
		case token == "." && !forGo:
			token = `[\d\D]`
		case token == ")":
			dotAll = dotAll[:max(top, 1)]
		case token[0] == '(':
			on, off, _ := strings.Cut(token, "-")
			if strings.Contains(on, "U") { // Java's flag for Unicode classes
				return "", false
			}
			now := (dotAll[top] || strings.Contains(on, "s")) && !strings.Contains(off, "s")
			if strings.HasSuffix(token, ")") {
				dotAll = dotAll[:top]
			}
			dotAll = append(dotAll, now)
		}
		b.WriteString(token)
	}
	return b.String(), class < 0
}

// needsGoEngine reports whether the backtracking engine would misread a token as literal
// characters.
func needsGoEngine(token string) bool {
	return strings.HasPrefix(token, "[:") || token == `\x{` ||
		len(token) > 1 && token[0] == '\\' && strings.Contains("CEFHIJKLMNOQRTUVXYgijlmoqy", token[1:2])
}
