// Package brokertest tests the delivery of share groups through whole brokers.
//
// Beside the private tests of package delivery, these would make Go compile every package between
// delivery and karsttest a second time.
package brokertest
