package page

// icon returns the SVG path of the icon for a section, a tone or a button, in a box of 16 by 16.
func icon(name any) string {
	const ring = "M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 1 0 0-13"
	switch name {
	case "Overview":
		return "M2 2h5v6H2zM9.5 2H14v3.5H9.5zM2 10.5h5V14H2zM9.5 8H14v6H9.5z"
	case "Topics":
		return "M8 2l6.5 3.2L8 8.4 1.5 5.2zM1.5 8.2L8 11.4l6.5-3.2M1.5 11L8 14.2l6.5-3.2"
	case "Groups":
		return "M6 2.5a2.5 2.5 0 1 0 0 5a2.5 2.5 0 1 0 0-5M1.5 13.5a4.5 3.7 0 0 1 9 0" +
			"M11 2.7a2.5 2.5 0 0 1 0 4.6M12.5 10.2q2 1 2 3.3"
	case "Schemas":
		return "M6 2Q4 2 4 4v2Q4 8 2 8q2 0 2 2v2q0 2 2 2M10 2q2 0 2 2v2q0 2 2 2q-2 0-2 2v2q0 2-2 2"
	case "Transactions":
		return "M2 5h12l-3-3M14 11H2l3 3"
	case "Clients":
		return "M2 3h12v8H2zM5.5 14h5M8 11v3"
	case "Brokers":
		return "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h.5M4.5 11.25h.5"
	case "Quorum":
		return "M6.25 2h3.5v3.5h-3.5zM1.5 10.5H5V14H1.5zM11 10.5h3.5V14H11zM8 5.5V8M3.25 10.5V8h9.5v2.5"
	case "Storage":
		return "M2.5 4a5.5 2.2 0 1 0 11 0a5.5 2.2 0 1 0-11 0v8a5.5 2.2 0 0 0 11 0V4M2.5 8a5.5 2.2 0 0 0 11 0"
	case "Moves":
		return "M1.5 4H4l6 8h4.5l-2-2M1.5 12H4l6-8h4.5l-2 2"
	case "Backups":
		return "M1.5 2.5h13v3h-13zM2.5 5.5v8h11v-8M6.5 8.5h3"
	case "Mirrors", "copy":
		return "M5.5 5.5H14V14H5.5zM10.5 3V2H2v8.5h1"
	case "Config":
		return "M2 4.5h7M12 4.5h2M9 2.5v4M2 11.5h2M7 11.5h7M7 9.5v4"
	case "Doctor":
		return "M1.5 8h3l2-5.5 3 11 2-5.5h3"
	case "Security":
		return "M8 1.5l5.5 2v4q0 5-5.5 7q-5.5-2-5.5-7v-4z"
	case "search":
		return "M7 2.5a4.5 4.5 0 1 0 0 9a4.5 4.5 0 1 0 0-9M10.5 10.5L14 14"
	case "menu":
		return "M2 4h12M2 8h12M2 12h12"
	case "down":
		return "M4 6l4 4 4-4"
	case "close":
		return "M4 4l8 8M12 4l-8 8"
	case "theme":
		return ring + "v13M8 5h4M8 8h5M8 11h4"
	case "clock":
		return ring + "M8 4.5V8l2.5 1.5"
	case ToneGood:
		return ring + "M5.2 8.2l2 2L11 6"
	case ToneWarn:
		return "M8 2l6.5 11.5h-13zM8 6.5V9M8 11.3v.1"
	case ToneBad:
		return ring + "M8 4.5v4M8 11.2v.1"
	}
	return ring + "M8 7.5v4M8 4.8v.1"
}
