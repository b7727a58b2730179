package tidy

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// folderOrder reads the order of the root's folders from docs/imports.md, the lowest first.
func folderOrder(t *testing.T) []string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(root, "docs", "imports.md"))
	if err != nil {
		t.Fatal(err)
	}
	for block := range strings.SplitSeq(string(page), "```") {
		if strings.HasPrefix(block, "\ninternal <") {
			return strings.Fields(strings.ReplaceAll(block, "<", ""))
		}
	}
	t.Fatal("docs/imports.md has no order of the folders")
	return nil
}

// rank is the place of a package's folder in the order, or -1.
func rank(order []string, pkg string) int {
	folder, _, _ := strings.Cut(pkg, "/")
	return slices.Index(order, folder)
}

// The compiler refuses only cycles of packages. Two folders can still import each other through
// different packages, and then neither can be read without the other.
func TestNoFolderImportsUpward(t *testing.T) {
	order := folderOrder(t)
	for _, s := range slices.DeleteFunc(allSources(t), source.isTest) {
		own := rank(order, s.pkg)
		if own < 0 {
			t.Errorf("%s: its folder has no place in the order in docs/imports.md", s.path)
			continue
		}
		for _, i := range s.file.Imports {
			path := strings.Trim(i.Path.Value, `"`)
			if path == module {
				path += "/karst"
			}
			if pkg, ours := strings.CutPrefix(path, module+"/"); ours && rank(order, pkg) > own {
				t.Errorf("%s imports %s, which stands above it in docs/imports.md", s.path, pkg)
			}
		}
	}
}
