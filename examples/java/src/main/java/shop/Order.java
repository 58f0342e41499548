package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;

@Entity
@Table(name = "orders")
class Order {
  @Id private String id;
  private int total;

  protected Order() {}

  Order(String id, int total) {
    this.id = id;
    this.total = total;
  }
}
