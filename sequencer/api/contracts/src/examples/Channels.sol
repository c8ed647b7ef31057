// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {BridgedToken} from "../BridgedToken.sol";
import {Token} from "../Token.sol";
import {hashTypedData, isSignedBy} from "./TypedData.sol";

/// @notice Payment channels between two parties, who sign new balances to each other instead of sending transactions.
/// @dev A token must return true from a transfer and move exactly the stated amount.
contract Channels {
    /// @dev The hash of the terms identifies a channel. It can be opened only once, so its states cannot be replayed.
    struct Terms {
        address[2] parties;
        Token token;
        uint128[2] deposits;
        uint32 disputeSeconds;
        uint32 disputeBlocks;
        bytes32 salt;
    }

    /// @dev Version 0 has the deposits as its balances, and needs no signatures.
    struct State {
        uint64 version;
        uint128[2] balances;
        bool isFinal;
    }

    enum Status {
        Funding,
        Open,
        Disputed,
        Closed
    }

    struct Channel {
        Status status;
        uint64 version;
        uint64 endTime;
        uint64 endBlock;
        bool[2] hasDeposited;
        uint128[2] balances; // What each party can withdraw once the channel is closed.
    }

    bytes32 private constant STATE_TYPE =
        keccak256("State(bytes32 channel,uint64 version,uint128[2] balances,bool isFinal)");

    mapping(bytes32 => Channel) private channels;

    event Opened(bytes32 indexed id);
    event Disputed(bytes32 indexed id, uint256 endTime, uint256 endBlock);
    event Updated(bytes32 indexed id, uint256 version, bool isFinal);
    event Withdrawn(bytes32 indexed id, address indexed party, uint256 chainId, uint256 amount);

    /// @notice Takes the caller's deposit, which may be zero. The second deposit opens the channel.
    function deposit(Terms calldata terms) external {
        (bytes32 id, Channel storage channel) = _find(terms);
        uint256 party = _getCallerIndex(terms);
        require(channel.status == Status.Funding && !channel.hasDeposited[party], "Channels: already funded");
        require(terms.disputeSeconds != 0 && terms.disputeBlocks != 0, "Channels: no dispute period");
        channel.hasDeposited[party] = true;
        channel.balances[party] = terms.deposits[party];
        if (channel.hasDeposited[1 - party]) {
            channel.status = Status.Open;
            emit Opened(id);
        }
        require(terms.token.transferFrom(msg.sender, address(this), terms.deposits[party]), "Channels: transfer failed");
    }

    /// @notice Starts the dispute period, after which the recorded state is paid out. Only a party may call it.
    function dispute(Terms calldata terms) external {
        (bytes32 id, Channel storage channel) = _find(terms);
        _getCallerIndex(terms);
        require(channel.status == Status.Open, "Channels: not open");
        channel.status = Status.Disputed;
        channel.endTime = uint64(block.timestamp) + terms.disputeSeconds;
        channel.endBlock = uint64(block.number) + terms.disputeBlocks;
        emit Disputed(id, channel.endTime, channel.endBlock);
    }

    /// @notice Records a newer state that both parties have signed. A final one closes the channel. Anyone may call it.
    function update(Terms calldata terms, State calldata state, bytes[2] calldata signatures) external {
        (bytes32 id, Channel storage channel) = _find(terms);
        Status status = _getStatus(channel);
        require(status == Status.Open || status == Status.Disputed, "Channels: not open");
        require(state.version > channel.version, "Channels: not a newer state");
        require(_sum(state.balances) == _sum(terms.deposits), "Channels: balances differ from deposits");
        bytes32 digest = _hashState(id, state);
        for (uint256 i = 0; i < 2; i++) {
            require(isSignedBy(terms.parties[i], digest, signatures[i]), "Channels: bad signature");
        }
        channel.version = state.version;
        channel.balances = state.balances;
        if (state.isFinal) channel.status = Status.Closed;
        emit Updated(id, state.version, state.isFinal);
    }

    /// @notice Pays the caller's balance of a closed channel, or cancels one that lacks the other party's deposit.
    /// @param chainId Where the caller receives the tokens. Any chain but this one requires a BridgedToken.
    function withdraw(Terms calldata terms, uint256 chainId) external {
        (bytes32 id, Channel storage channel) = _find(terms);
        uint256 party = _getCallerIndex(terms);
        Status status = _getStatus(channel);
        require(status == Status.Funding || status == Status.Closed, "Channels: not closed");
        uint256 amount = channel.balances[party];
        require(amount != 0, "Channels: nothing to withdraw");
        channel.status = Status.Closed;
        channel.balances[party] = 0;
        emit Withdrawn(id, msg.sender, chainId, amount);
        if (chainId == block.chainid) require(terms.token.transfer(msg.sender, amount), "Channels: transfer failed");
        else _payRemotely(BridgedToken(address(terms.token)), chainId, amount);
    }

    /// @notice Returns a channel's status and the version of its recorded state.
    function getChannel(bytes32 id) external view returns (Status, uint64) {
        return (_getStatus(channels[id]), channels[id].version);
    }

    /// @dev The fallback function of another token, such as WETH, would accept the transfer and pay nothing.
    function _payRemotely(BridgedToken token, uint256 chainId, uint256 amount) private {
        (bool isSuccess, bytes memory answer) = address(token).staticcall(abi.encodeCall(token.isKnownChain, (chainId)));
        require(isSuccess && answer.length == 32, "Channels: the token cannot reach that chain");
        token.transferCrossChain(chainId, msg.sender, amount);
    }

    /// @dev The period counts blocks as well as seconds, so that a halt of the network cannot use it up.
    function _getStatus(Channel storage channel) private view returns (Status) {
        bool isOver = block.timestamp > channel.endTime && block.number > channel.endBlock;
        return channel.status == Status.Disputed && isOver ? Status.Closed : channel.status;
    }

    function _find(Terms calldata terms) private view returns (bytes32 id, Channel storage channel) {
        id = keccak256(abi.encode(terms));
        channel = channels[id];
    }

    function _getCallerIndex(Terms calldata terms) private view returns (uint256) {
        if (msg.sender == terms.parties[0]) return 0;
        require(msg.sender == terms.parties[1], "Channels: not a party");
        return 1;
    }

    function _hashState(bytes32 id, State calldata state) private view returns (bytes32) {
        bytes32 balances = keccak256(abi.encode(state.balances));
        bytes32 structHash = keccak256(abi.encode(STATE_TYPE, id, state.version, balances, state.isFinal));
        return hashTypedData("Channels", address(this), structHash);
    }

    function _sum(uint128[2] calldata amounts) private pure returns (uint256) {
        return uint256(amounts[0]) + amounts[1];
    }
}
