/*M!999999\- enable the sandbox mode */
CREATE TABLE `a` (
  `id` bigint unsigned NOT NULL AUTO_INCREMENT,
  `name` varchar(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL DEFAULT '' COMMENT 'who; (else',
  `flag` bit(1) DEFAULT b'1',
  `n` int DEFAULT '7',
  `at` timestamp NULL DEFAULT current_timestamp() ON UPDATE current_timestamp(),
  `raw` varbinary(4) DEFAULT NULL,
  PRIMARY KEY (`id`),
  UNIQUE KEY `name` (`name`),
  KEY `n` (`n`,`name`(3)) USING BTREE,
  FULLTEXT KEY `words` (`name`)
) ENGINE=InnoDB AUTO_INCREMENT=50 DEFAULT CHARSET=utf8mb4;
CREATE TABLE `b` (
  `a` bigint unsigned, `n` int,
  KEY `n` (`n`),
  CONSTRAINT `one` FOREIGN KEY (`a`) REFERENCES `a` (`id`) ON DELETE SET NULL,
  CONSTRAINT `two` FOREIGN KEY (`n`) REFERENCES `a` (`n`)
);
/*!50001 CREATE TABLE `v` (`id` tinyint NOT NULL) ENGINE=MyISAM */;
INSERT  IGNORE INTO `a` VALUES
(1,'x\'00\'',_binary '\0',-1,'0000-00-00 00:00:00',0x00FF),
(1,'twice',NULL,NULL,NULL,NULL),
(2,'a\0\Zb''',b'1',2,'2024-01-05 10:00:00','');
DELIMITER ;;
/*!50003 CREATE*/ /*!50017 DEFINER=`root`@`localhost`*/ /*!50003 TRIGGER `t` AFTER INSERT ON `a` FOR EACH ROW BEGIN
  SET @x = 1;
  INSERT INTO `b` VALUES (1,1);
END */;;
DELIMITER ;
/*!50001 CREATE ALGORITHM=UNDEFINED */ /*!50001 VIEW `v` AS select `a`.`id` AS `id` from `a` */;
