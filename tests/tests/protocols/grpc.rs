//! gRPC calls, which may be quiet for long, at a server that resets all other requests, as etcd does.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use h2::{RecvStream, server::SendResponse};
use starling_tests::{Mesh, Node, TEST_TIMEOUT, starling};
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

const MESSAGE: Bytes = Bytes::from_static(&[0; 5]);

async fn echo(request: http::Request<RecvStream>, mut respond: SendResponse<Bytes>) -> Result<(), h2::Error> {
    if request.headers().get("content-type").is_none_or(|kind| kind != "application/grpc") {
        respond.send_reset(h2::Reason::PROTOCOL_ERROR);
        return Ok(());
    }
    let head = http::Response::builder().header("content-type", "application/grpc").body(()).unwrap();
    let (mut body, mut response) = (request.into_body(), respond.send_response(head, false)?);
    while let Some(message) = body.data().await {
        response.send_data(message?, false)?;
    }
    response.send_data(Bytes::new(), true)
}

async fn server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let Ok(mut connection) = h2::server::handshake(stream).await else { return };
                while let Some(Ok((request, respond))) = connection.accept().await {
                    tokio::spawn(echo(request, respond));
                }
            });
        }
    });
    address
}

#[tokio::test]
async fn a_quiet_call_outlasts_the_timeouts_of_bodies_and_ends_like_a_tunnel() {
    let toml = format!(
        "limits = {{ body_idle_timeout = '500ms', tunnel_idle_timeout = '4s' }}\n\
         [[services]]\nname = 'api'\nhosts = ['*']\norigins = ['h2c://{}']\norigin.body_idle_timeout = '500ms'\n",
        server().await
    );
    let node = Node::builder().toml(toml).start().await;
    let (mut client, connection) =
        h2::client::handshake(TcpStream::connect(node.http()).await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    let call = http::Request::post("http://api.test/a.B/Watch").header("content-type", "application/grpc");
    let (response, mut request) = client.send_request(call.body(()).unwrap(), false).unwrap();
    let mut response = response.await.unwrap().into_body();

    sleep(Duration::from_millis(1_500)).await;
    request.send_data(MESSAGE, false).unwrap();
    assert_eq!(response.data().await.unwrap().unwrap(), MESSAGE);
    assert!(timeout(TEST_TIMEOUT, response.data()).await.unwrap().unwrap().is_err());
}

#[tokio::test]
async fn the_check_of_a_new_service_passes() {
    let mesh = Mesh::builder().pop("eu", "lon", 1).start().await;
    mesh.led("eu", 1).await;
    let node = mesh.node("lon-1");
    let file = node.dir().join("api.toml");
    std::fs::write(&file, format!("hosts = ['api.test']\norigins = ['h2c://{}']\n", server().await)).unwrap();
    let set =
        starling(&["services", "set", "api", file.to_str().unwrap(), "--admin", &node.admin_url()]).await;
    assert!(set.code == Some(0) && !format!("{set:?}").contains("FAIL"), "{set:?}");
}
