// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

/// @notice An ERC-20 token that is backed by one chain's ether. A devnet has it at the address of the OP Stack's WETH.
contract WrappedEther {
    string public constant name = "Wrapped Ether";
    string public constant symbol = "WETH";
    uint8 public constant decimals = 18;

    mapping(address owner => uint256) public balanceOf;
    mapping(address owner => mapping(address spender => uint256)) public allowance;

    event Transfer(address indexed from, address indexed to, uint256 value);
    event Approval(address indexed owner, address indexed spender, uint256 value);
    event Deposit(address indexed owner, uint256 value);
    event Withdrawal(address indexed owner, uint256 value);

    receive() external payable {
        deposit();
    }

    function deposit() public payable {
        balanceOf[msg.sender] += msg.value;
        emit Deposit(msg.sender, msg.value);
    }

    /// @dev The caller gets only 2,300 gas to receive the ether, as on the OP Stack.
    function withdraw(uint256 value) external {
        debit(msg.sender, value);
        (bool isSent,) = msg.sender.call{value: value, gas: value == 0 ? 2300 : 0}("");
        require(isSent, "WETH: the ether could not be sent");
        emit Withdrawal(msg.sender, value);
    }

    function totalSupply() external view returns (uint256) {
        return address(this).balance;
    }

    function approve(address spender, uint256 value) external returns (bool) {
        allowance[msg.sender][spender] = value;
        emit Approval(msg.sender, spender, value);
        return true;
    }

    function transfer(address to, uint256 value) external returns (bool) {
        return transferFrom(msg.sender, to, value);
    }

    function transferFrom(address from, address to, uint256 value) public returns (bool) {
        uint256 allowed = from == msg.sender ? type(uint256).max : allowance[from][msg.sender];
        require(allowed >= value, "WETH: insufficient allowance");
        if (allowed != type(uint256).max) allowance[from][msg.sender] = allowed - value;
        debit(from, value);
        balanceOf[to] += value;
        emit Transfer(from, to, value);
        return true;
    }

    function debit(address owner, uint256 value) private {
        require(balanceOf[owner] >= value, "WETH: insufficient balance");
        balanceOf[owner] -= value;
    }
}
