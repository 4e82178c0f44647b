<?xml version="1.0" encoding="UTF-8"?>
<!-- A shop on the Internet: which peers outside the cluster may reach it, and which it may reach, by address, port and
     direction. -->
<DSP xmlns="urn:dsi:dsp:1" version_label="shop" mode="enforcing" default="deny" unload="permit">
  <contexts>
    <context ScID="10" name="shop"/>
  </contexts>
  <rules>
    <transition><parent_ScID>default</parent_ScID><binary_ScID>shop</binary_ScID><new_ScID>shop</new_ScID></transition>
    <process_permission><source_ScID>default</source_ScID><target_ScID>shop</target_ScID><grant>signal</grant></process_permission>
    <socket_label><protocol>tcp</protocol><port>443</port><new_ScID>shop</new_ScID></socket_label>
    <socket_permission><source_ScID>shop</source_ScID><target_ScID>shop</target_ScID>
      <grant>create bind connect listen accept send receive</grant></socket_permission>
    <network_permission><source_ScID>shop</source_ScID><target_ScID>shop</target_ScID><grant>send receive connect</grant></network_permission>

    <network_permission id="customers" comment="everybody may come to the door">
      <source_ScID>outside</source_ScID><target_ScID>shop</target_ScID><port>443</port><grant>connect</grant></network_permission>
    <network_permission id="banned" comment="but for these">
      <source_ScID>outside</source_ScID><target_ScID>shop</target_ScID><address>198.51.100.0/24</address><deny>connect</deny></network_permission>
    <network_permission id="bank" comment="the shop itself goes to its bank, and nowhere else">
      <source_ScID>shop</source_ScID><target_ScID>outside</target_ScID><address>2001:db8:ba::/48</address><port>443</port><grant>connect</grant></network_permission>
    <network_permission id="names" comment="and asks one name server">
      <source_ScID>shop</source_ScID><target_ScID>outside</target_ScID><address>192.0.2.53</address><port>53</port><grant>send receive</grant></network_permission>

    <!-- The rest of the system: updates, DNS, and administrators from one network. -->
    <network_permission><source_ScID>default</source_ScID><target_ScID>default</target_ScID><grant>send receive connect</grant></network_permission>
    <network_permission><source_ScID>default</source_ScID><target_ScID>outside</target_ScID><port>443</port><grant>connect</grant></network_permission>
    <network_permission><source_ScID>default</source_ScID><target_ScID>outside</target_ScID><address>192.0.2.53</address><port>53</port><grant>send receive</grant></network_permission>
    <network_permission><source_ScID>outside</source_ScID><target_ScID>default</target_ScID><address>192.0.2.128/25</address><port>22</port><grant>connect</grant></network_permission>
  </rules>
</DSP>
