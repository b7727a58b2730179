package recordio

import (
	"bytes"

	"github.com/karstlog/karst/internal/util/textfile"
)

// WarnOfByteOrderMark warns if line number n begins with a byte order mark, as happens when files
// are concatenated. Only a mark at the start of the input is removed, because any other could be
// data.
func WarnOfByteOrderMark(line []byte, n int, warn textfile.WarnFunc) {
	if bytes.HasPrefix(line, []byte("\ufeff")) {
		warn("line %d begins with a byte order mark, which becomes an invisible part of its record", n)
	}
}
