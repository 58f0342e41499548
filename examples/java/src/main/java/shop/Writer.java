package shop;

import com.fasterxml.uuid.Generators;
import com.fasterxml.uuid.NoArgGenerator;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.util.Arrays;
import java.util.Map;

/** Commits each order together with its event. */
final class Writer {
  private static final int CREDIT_LIMIT = 1000;

  // A UUIDv7 grows with time, which keeps inserts into the indexes cheap.
  private static final NoArgGenerator UUID_V7 = Generators.timeBasedEpochRandomGenerator();

  /** Inserts an order and its event in the caller's transaction, and returns the order's id. */
  static String placeOrder(EntityManager em, int total) {
    String id = UUID_V7.generate().toString();
    String eventId = "order-" + id + "-placed";
    em.persist(new Order(id, total));
    em.persist(new OutboxEvent("order", id, "OrderPlaced", eventId, Map.of("total", total)));
    // This check comes last to show that a rollback takes the event with it.
    if (total > CREDIT_LIMIT) {
      throw new DeclinedException(total);
    }
    return id;
  }

  /** Places one order for each total on the command line. */
  void main(String[] totals) {
    if (totals.length == 0 || !Arrays.stream(totals).allMatch(total -> total.matches("\\d{1,9}"))) {
      System.err.println("usage: shop.Writer TOTAL... (whole cents, at most 9 digits)");
      System.exit(1);
    }
    try (EntityManagerFactory db = Database.open()) {
      for (String total : totals) {
        try {
          String id = db.callInTransaction(em -> placeOrder(em, Integer.parseInt(total)));
          IO.println("placed order " + id);
        } catch (DeclinedException e) {
          IO.println("rolled back: " + e.getMessage());
        }
      }
    }
  }

  private static final class DeclinedException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    DeclinedException(int total) {
      super(total + " exceeds the credit limit");
    }
  }
}
