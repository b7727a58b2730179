/**
 * Runs Apache Kafka's integration tests with `kctl serve` in place of Kafka's brokers.
 * scripts/apache.sh compiles and starts it, once for each version of Kafka.
 *
 * <p>Those tests construct brokers in their own JVM, and look into them for ports, leaders and
 * offsets. {@link Patch} therefore empties Kafka's server classes, and {@link Forward} passes each
 * call on them to a stand-in: {@link Broker}, {@link Controller}, {@link Shared}, {@link Metadata},
 * {@link Replica}, {@link Acls} or {@link StreamsCluster}. Their public methods have Kafka's names,
 * and are found by reflection. They answer by asking a {@link Node}, which is one process. A test
 * that fails after it has called a method that they lack counts as needing Kafka's internals.
 *
 * <p>{@link Runner} reads classes.txt and skips.txt, and runs each test method as a {@link Trial}
 * with clusters of its own.
 */
package adapter;
