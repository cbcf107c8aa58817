//! A value that must stay on its thread is held across an `await`.
pub struct Shop;

#[clusterluck::server]
impl Shop {
    pub async fn count(&mut self) -> u8 { //~ cannot be sent between threads
        let shared = std::rc::Rc::new(1);
        std::future::ready(()).await;
        *shared
    }
}
