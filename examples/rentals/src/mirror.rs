//! The tables in PostgreSQL. No other value leaves the store, so no password hash does.

use clusterluck::app::prelude::*;
use clusterluck_postgres::{Database, Error, Mirrors, text};

use crate::catalog::{COPIES, FILMS};
use crate::customer::{CUSTOMERS, PAYMENTS};
use crate::rental::RENTALS;

pub fn mirrored(app: App, database: &Database) -> Result<App, Error> {
    let films = database
        .table("film", FILMS)
        .key::<u32>("film_id")
        .column("title", |film| film.title.clone())
        .column("description", |film| film.description.clone())
        .column("category", |film| film.category.clone())
        .column("rating", |film| text(&film.rating));
    let copies = database
        .table("copy", COPIES)
        .key::<String>("copy_id")
        .column("film_id", |tape| tape.film)
        .column("store_id", |tape| tape.store);
    let customers = database
        .table("customer", CUSTOMERS)
        .key::<String>("customer_id")
        .column("name", |customer| customer.profile.name.clone())
        .column("late_fees", |customer| customer.profile.late_fees);
    let rentals = database
        .table("rental", RENTALS)
        .column("rental_id", |rental| rental.id)
        .column("customer_id", |rental| rental.customer.clone())
        .column("copy_id", |rental| rental.copy.clone())
        .column("rented", |rental| rental.rented)
        .column("returned", |rental| rental.returned);
    let payments = database
        .table("payment", PAYMENTS)
        .entry("rental_id")
        .column("amount", |payment| payment.amount)
        .column("paid", |payment| payment.time);
    app.mirror(films)?.mirror(copies)?.mirror(customers)?.mirror(rentals)?.mirror(payments)
}
