// Package brokertest tests share group delivery against complete brokers.
//
// These tests have their own package because, next to the internal tests of package delivery, they
// would make Go compile every package between delivery and karsttest a second time.
package brokertest
