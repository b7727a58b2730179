package output

// stateOf returns the state that a table cell reports, or "". It depends on the column's key, so
// that a name such as a topic called "dead" is never coloured.
func stateOf(key, cell string) string {
	switch key {
	case "state", "status", "progress", "severity", "gossip":
		return cell
	case "leader":
		if cell == "none" {
			return "offline"
		}
	case "impaired":
		if cell != "no" && cell != "-" {
			return "impaired"
		}
	}
	return ""
}

// colourCell returns a cell of the column key in the colour of its state.
func (p *Printer) colourCell(key, cell string) string {
	if p.colourByState == nil {
		return cell
	}
	return p.colourByState(stateOf(key, cell), cell)
}
