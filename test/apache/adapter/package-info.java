/**
 * Runs Apache Kafka's integration tests with `kctl serve` in place of Kafka's brokers.
 * scripts/apache.sh compiles and starts it, once for each version of Kafka.
 *
 * <p>Those tests construct brokers in their own JVM, and look into them for ports, leaders and
 * offsets. {@link Patch} therefore empties Kafka's server classes, and {@link Forward} passes each
 * call on them to a fake: {@link Broker}, {@link Controller}, {@link Shared}, {@link Metadata},
 * {@link Replica}, {@link Acls} or {@link StreamsCluster}. Their public methods have Kafka's names,
 * and are found by reflection. They respond by querying a {@link Node}, which is one process. A test
 * that fails after it has called a method that they omit counts as needing Kafka's internals.
 *
 * <p>{@link Runner} reads classes.txt and skips.txt, and runs each test method as a {@link Trial}
 * with clusters of its own.
 *
 * <p>The tests are downloaded from Maven Central. No test method is modified, but the adapter sets
 * up the brokers as follows:
 *
 * <ul>
 *   <li>It does not start controllers, and passes their settings to the brokers instead. It removes
 *       KRaft settings, does not create {@code __transaction_state}, and does not use unreleased
 *       versions of group requests.
 *   <li>It sets {@code log.retention.check.interval.ms} to the test's value of {@code
 *       producer.id.expiration.check.interval.ms}, because Karst performs both checks together.
 *   <li>It replaces a test's principal builder with authentication by an unsigned OAuth token, and
 *       replaces a tiered storage plug-in with a directory. The tests of SCRAM requests run without
 *       their custom authorizer.
 *   <li>It adds a listener and a super user, and uses them to answer a test's queries about
 *       leaders, offsets and ACLs.
 * </ul>
 *
 * <p>The results in docs/compatibility.md count tests as follows:
 *
 * <ul>
 *   <li>A parameterized test is counted once for each set of parameters. If the test is listed in
 *       skips.txt, it is counted only once.
 *   <li>Tests that Kafka has disabled are not counted.
 *   <li>A test that Kafka runs twice, with separate and with combined controllers, is run only once.
 * </ul>
 */
package adapter;
