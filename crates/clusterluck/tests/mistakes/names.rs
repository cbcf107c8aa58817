use clusterluck::app::prelude::*;

#[derive(Default, Serialize, Deserialize, Wire)]
#[serde(crate = "clusterluck::genserver::__private::serde")]
struct Cart {
    lines: Log<String>,
}

impl GenServer for Cart {}

const CARTS: Server<Cart> = Server::named("carts");
const SALES: EventStream<u64> = EventStream::named("sales");
const ORDERS: Flow<u64, ()> = Flow::named("orders");
const PAID: Signal<u64> = Signal::named("paid");

const SLASH: Server<Cart> = Server::named("carts/open"); //~ cannot contain `/`
const LINES: Field<Log<u64>> = field!(CARTS, lines); //~ mismatched types
const TYPO: Field<Log<String>> = field!(CARTS, linse); //~ no field `linse`
const NEWEST: Index<Cart, std::cmp::Reverse<u64>> = CARTS.index("newest", |_| vec![]); //~ cannot order its keys

async fn order(_: Workflow, _: String) -> Result<(), Failure> {
    Ok(())
}

fn other_input() -> App {
    App::new().workflow(ORDERS, order) //~ type mismatch
}

fn other_values(node: &Node, cx: &mut Cx<Cart>) {
    node.get(ORDERS).key("17").start(&"tea"); //~ mismatched types
    node.get(ORDERS).key("17").send(PAID, &true); //~ mismatched types
    SALES.emit(cx, &"tea"); //~ mismatched types
}

fn no_constant(node: &Node) {
    node.get("carts"); //~ is no declared name
}
