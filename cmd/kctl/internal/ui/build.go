package ui

// Build identifies the binary.
type Build struct {
	Version, Commit, Date string
	Modified              bool // built from a tree with changes that are not committed
}
