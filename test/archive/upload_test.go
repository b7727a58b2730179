package archive_test

import "testing"

func TestTieredRecordsLeaveTheDiskAndStayReadable(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	s.createTopic("clicks", 1, tiered, keepsNone)
	s.fill("clicks", 0, 0, 100)
	s.awaitTiered("clicks", 0, 100)
	s.fill("clicks", 0, 100, 110)
	s.checkFilled("clicks", 0, 0, 110)
}
