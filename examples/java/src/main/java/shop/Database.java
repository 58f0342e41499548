package shop;

import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.PersistenceConfiguration;
import org.hibernate.boot.model.naming.PhysicalNamingStrategySnakeCaseImpl;

/** Sets up JPA, as a framework such as Spring Boot would. */
final class Database {
  private static final String DEFAULT_URL =
      "jdbc:mysql://127.0.0.1:13306/shop?user=shop&password=playground";

  private Database() {}

  static EntityManagerFactory open() {
    System.setProperty("org.jboss.logging.provider", "slf4j");
    String url = System.getenv().getOrDefault("DATABASE_URL", DEFAULT_URL);
    return new PersistenceConfiguration("shop")
        .managedClass(Order.class)
        .managedClass(OutboxEvent.class)
        .managedClass(Invoice.class)
        .property(PersistenceConfiguration.JDBC_URL, url)
        .property("hibernate.hikari.maximumPoolSize", "2")
        .property("hibernate.physical_naming_strategy", new PhysicalNamingStrategySnakeCaseImpl())
        .createEntityManagerFactory();
  }
}
