package health

import "testing"

func TestEncryptionIsToldForEachBroker(t *testing.T) {
	a := Archive{
		{Broker: 4, Store: "s", Encrypts: new(true)},
		{Broker: 1, Store: "s", Encrypts: new(true)},
		{Broker: 2, Store: "s", Encrypts: new(false)},
		{Broker: 3, Store: "s"},
		{Broker: 5},
	}
	const want = "new objects encrypted: no, for lack of karst.store.key (broker 2); " +
		"unknown, an earlier release does not tell (broker 3); yes (brokers 1,4)"
	if got := a.EncryptionText(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
