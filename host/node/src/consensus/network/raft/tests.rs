use super::*;
use crate::consensus::network::message::{Request, Response};
use crate::consensus::network::wire::{decode, encode};

const NODE: NodeId = NodeId::new(1);

fn request_through_openraft(request: Request) -> Request {
    let vote = |request: VoteRequest| {
        let own = Vote::new_committed(request.vote.leader_id.term - 1, NODE);
        VoteRequest::from(request.for_voter(own))
    };
    match request {
        Request::Vote(request) => Request::Vote(vote(request)),
        Request::PreVote(request) => Request::PreVote(vote(request)),
        Request::Heartbeat(request) => Request::Heartbeat(raft::AppendEntriesRequest::from(request).into()),
        Request::Append(request) => Request::Append(raft::AppendEntriesRequest::from(request).into()),
        Request::TransferLeader(request) => Request::TransferLeader(raft::TransferLeaderRequest::from(request).into()),
        other => panic!("{other:?} is no message of Raft"),
    }
}

fn response_through_openraft(response: Response) -> Response {
    match response {
        Response::Vote(response) => Response::Vote(raft::VoteResponse::from(response).into()),
        Response::Heartbeat(response) => {
            Response::Heartbeat(response.into_result(Some(LogId::new_term_index(1, 5))).unwrap().into())
        }
        Response::Append(result) => Response::Append(result.map_err(|error| raft::AppendError::from(error).into())),
        Response::TransferLeader(result) => {
            Response::TransferLeader(result.map_err(|error| raft::TransferLeaderError::from(error).into()))
        }
        other => panic!("{other:?} is no message of Raft"),
    }
}

#[test]
fn released_messages_keep_their_bytes_on_the_way_to_openraft_and_back() {
    for line in include_str!("golden.txt").lines().filter(|line| !line.starts_with('#')) {
        let (name, golden) = line.rsplit_once(' ').unwrap();
        let bytes = hex::decode(golden).unwrap();
        let again = match name.starts_with("request") {
            true => encode(&request_through_openraft(decode(&bytes).expect(name))),
            false => encode(&response_through_openraft(decode(&bytes).expect(name))),
        };
        assert_eq!(hex::encode(again), golden, "{name}");
    }
}

#[test]
fn a_hand_over_ends_only_the_lease_of_the_previous_term() {
    let ends_lease = |leadership_transfer, own| {
        let request = VoteRequest { vote: Vote::new(5, NodeId::new(2)), last_log_id: None, leadership_transfer };
        request.for_voter(own).leadership_transfer_from == Some(own)
    };
    assert!(ends_lease(true, Vote::new_committed(4, NODE)));
    assert!(!ends_lease(false, Vote::new_committed(4, NODE)));
    assert!(!ends_lease(true, Vote::new_committed(3, NODE)));
    assert!(!ends_lease(true, Vote::new_committed(5, NODE)));
}

/// openraft would panic on it.
#[test]
fn a_conflict_with_no_entry_is_no_result() {
    assert_eq!(HeartbeatResponse::Conflict.into_result(None), None);
}
