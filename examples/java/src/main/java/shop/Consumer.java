package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.StringDeserializer;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** Writes one invoice for each order, however often its event arrives. */
final class Consumer {
  private static final JsonMapper JSON = new JsonMapper();

  private final CompletableFuture<Void> stopped = new CompletableFuture<>();
  private volatile boolean stopping;

  private static String header(ConsumerRecord<String, String> record, String name) {
    Header header = record.headers().lastHeader(name);
    return header == null || header.value() == null ? "" : new String(header.value(), UTF_8);
  }

  /** Adds the event to the inbox. Returns false if it is already there. */
  private static boolean claim(EntityManager em, ConsumerRecord<String, String> record) {
    String eventId = header(record, "idempotency_key");
    if (eventId.isEmpty()) {
      throw new IllegalArgumentException("the record has no idempotency_key header");
    }
    String sql =
        """
        INSERT IGNORE INTO inbox_events (consumer, source, event_id, processed_at)
        VALUES ('billing', ?1, ?2, UTC_TIMESTAMP(6))
        """;
    int inserted =
        em.createNativeQuery(sql)
            .setParameter(1, header(record, "source"))
            .setParameter(2, eventId)
            .executeUpdate();
    return inserted == 1;
  }

  /** Commits the invoice and the inbox row in one transaction. */
  private static void handle(EntityManagerFactory db, ConsumerRecord<String, String> record) {
    if (!header(record, "event_type").equals("OrderPlaced")) {
      return;
    }
    JsonNode total = JSON.readTree(record.value()).path("total");
    if (record.key() == null || !total.isInt()) {
      throw new IllegalArgumentException("OrderPlaced needs a key and a total in whole cents");
    }
    boolean invoiced =
        db.callInTransaction(
            em -> {
              boolean isNew = claim(em, record);
              if (isNew) {
                em.persist(new Invoice(record.key(), total.intValue()));
              }
              return isNew;
            });
    String outcome = invoiced ? "invoiced order " : "skipped a duplicate of order ";
    IO.println(outcome + JSON.writeValueAsString(record.key()));
  }

  private void run() {
    Map<String, String> env = System.getenv();
    Map<String, Object> settings =
        Map.of(
            "bootstrap.servers", env.getOrDefault("KAFKA_BROKERS", "127.0.0.1:13092"),
            "group.id", env.getOrDefault("KAFKA_GROUP", "billing-java"),
            "enable.auto.commit", false,
            "auto.offset.reset", "earliest",
            "isolation.level", "read_committed",
            "session.timeout.ms", 10_000, // how long a crashed consumer keeps its partitions
            "metadata.max.age.ms", 10_000, // how long an added partition goes unread
            "key.deserializer", StringDeserializer.class,
            "value.deserializer", StringDeserializer.class);
    try (EntityManagerFactory db = Database.open();
        KafkaConsumer<String, String> kafka = new KafkaConsumer<>(settings)) {
      kafka.subscribe(List.of(env.getOrDefault("KAFKA_TOPIC", "outbox.event.order")));
      while (!stopping) {
        for (ConsumerRecord<String, String> record : kafka.poll(Duration.ofSeconds(1))) {
          handle(db, record);
        }
        // The offsets follow the transactions. If this commit is lost, the records only repeat.
        kafka.commitAsync();
      }
    } finally {
      stopped.complete(null);
    }
  }

  private void stop() {
    stopping = true;
    stopped.join();
  }

  /** Consumes until Ctrl-C or SIGTERM. */
  void main() {
    Runtime.getRuntime().addShutdownHook(new Thread(this::stop));
    run();
  }
}
