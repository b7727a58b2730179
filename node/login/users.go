package login

// HasUser reports whether the JAAS settings of a listener define a user.
func (ls *Listeners) HasUser(name string) bool {
	for _, l := range ls.byName {
		if _, listed := l.current.Load().users[name]; listed {
			return true
		}
	}
	return false
}
