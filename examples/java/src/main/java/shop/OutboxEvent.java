package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.util.Map;
import org.hibernate.annotations.Immutable;
import org.hibernate.annotations.JdbcTypeCode;
import org.hibernate.type.SqlTypes;

/**
 * The columns that an application writes. There are no setters: a change after {@code persist}
 * would be an UPDATE, and the relay publishes the INSERT.
 */
@Entity
@Immutable
@Table(name = "outbox_events")
class OutboxEvent {
  // The default strategy gives each instance a block of ids, which polling would misorder.
  @Id
  @GeneratedValue(strategy = GenerationType.IDENTITY)
  private Long id;

  private String aggregateType;
  private String aggregateId;
  private String eventType;
  private String idempotencyKey;

  @JdbcTypeCode(SqlTypes.JSON)
  private Map<String, Object> payload;

  @JdbcTypeCode(SqlTypes.JSON)
  private Map<String, String> headers;

  protected OutboxEvent() {}

  OutboxEvent(
      String aggregateType,
      String aggregateId,
      String eventType,
      String idempotencyKey,
      Map<String, Object> payload) {
    this.aggregateType = aggregateType;
    this.aggregateId = aggregateId;
    this.eventType = eventType;
    this.idempotencyKey = idempotencyKey;
    this.payload = payload;
    this.headers = Map.of("source", "shop");
  }
}
