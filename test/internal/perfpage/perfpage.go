// Package perfpage reads and writes the result tables that benchmarks maintain between HTML comment
// markers in the manual.
package perfpage

import (
	"errors"
	"fmt"
	"os"
	"strings"
)

// FormatTable formats a table, whose first line is the header.
func FormatTable(lines [][]string) string {
	var text strings.Builder
	for i, line := range lines {
		text.WriteString(strings.ReplaceAll("| "+strings.Join(line, " | ")+" |\n", "  ", " "))
		if i == 0 {
			text.WriteString(strings.Repeat("|---", len(line)) + "|\n")
		}
	}
	return text.String()
}

// ReplaceBlock replaces the text of a block in a file.
func ReplaceBlock(path, name, text string) error {
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	changed, err := replaceBlock(string(page), name, text)
	if err != nil {
		return fmt.Errorf("%s, block %s: %w", path, name, err)
	}
	return os.WriteFile(path, []byte(changed), 0o644)
}

// BlockEndMarker closes a block.
const BlockEndMarker = "<!-- /compare -->\n"

// BlockStartMarker returns the line that opens the named block.
func BlockStartMarker(name string) string { return "<!-- compare:" + name + " -->\n" }

// replaceBlock appends the block to the page if it does not exist yet, so that no measurement is
// lost.
func replaceBlock(page, name, text string) (string, error) {
	before, rest, found := strings.Cut(page, BlockStartMarker(name))
	if !found {
		before, rest = page+"\n", BlockEndMarker
	}
	old, after, closed := strings.Cut(rest, BlockEndMarker)
	if !closed || strings.Contains(old, "<!-- compare:") {
		return "", errors.New("its end marker is missing")
	}
	return before + BlockStartMarker(name) + "\n" + text + "\n" + BlockEndMarker + after, nil
}

// ParseTable returns the cells of a block's table, as FormatTable takes them.
func ParseTable(page, name string) (lines [][]string) {
	_, block, _ := strings.Cut(page, BlockStartMarker(name))
	block, _, _ = strings.Cut(block, BlockEndMarker)
	for line := range strings.Lines(block) {
		if !strings.HasPrefix(line, "| ") {
			continue
		}
		cells := strings.Split(line, "|")
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		lines = append(lines, cells[1:len(cells)-1])
	}
	return lines
}
